"""Bugs that the simulation must notice, each as an edit of one function of the shipped code."""

import inspect
from pkgutil import resolve_name
from types import CodeType


class Mutation:
    """A bug, and where to look for it.

    Each edit names a function as MODULE:NAME, a piece of its text, and the replacement. The bug
    breaks `invariant`, or with None it stops progress. The search plays the scripted scenario
    `script`, or else random ones, and begins at `seed` only to save time.
    """

    def __init__(self, *edits, invariant, script=None, seed=0):
        self._edits, self.invariant, self.script, self.seed = edits, invariant, script, seed

    def apply(self):
        """Give this process the bug."""
        sources = {}
        for name, old, new in self._edits:
            function = resolve_name(name)
            function = getattr(function, "fget", getattr(function, "__func__", function))
            own = sources.get(function) or inspect.getsource(function)
            assert own.count(old) == 1, f"{name} has changed; update its mutation"
            sources[function] = own.replace(old, new)
        for function, edited in sources.items():
            module = inspect.getmodule(function)
            source = inspect.getsource(module).replace(inspect.getsource(function), edited)
            code = compile(source, module.__file__, "exec")
            function.__code__ = _find(code, function.__qualname__)


def _find(code, name):
    if code.co_qualname == name:
        return code
    inner = (_find(each, name) for each in code.co_consts if isinstance(each, CodeType))
    return next(filter(None, inner), None)


_SEGMENT = "storage_node.log.segment:Segment"
_LOG = "storage_node.log.volume_log:VolumeLog"
_SHIPPER = "compute_node.shipping.shipper:Shipper"
_LINK = "compute_node.shipping.link:StorageLink"
_TRACKER = "boreal.quorum.durability:DurabilityTracker"

MUTATIONS = {
    "acknowledge-without-sync": Mutation(
        ("storage_node.log.segment_file:SegmentFile.sync", "os.fdatasync(self.descriptor)", ""),
        invariant=3,
        seed=1,
    ),
    "retry-a-failed-sync": Mutation(
        (f"{_SEGMENT}.flush", "self._staged = self.state\n", "pass\n"),
        (f"{_LOG}.sync", "file.withdraw(tail)", "pass"),
        (f"{_LOG}.sync", "self.written = self.end\n", "pass\n"),
        invariant=3,
        seed=2,
    ),
    "promise-in-memory": Mutation(
        (f"{_SEGMENT}.fence", "self._make_durable(fenced)", "self._state = self._staged = fenced"),
        invariant=3,
        seed=29,
    ),
    "adopt-without-truncating": Mutation(
        (f"{_SEGMENT}.adopt", "self._log.truncate(adopted.scl)", "pass"),
        invariant=3,
        script="fence-races-append",
    ),
    "adopt-before-truncating": Mutation(
        (
            f"{_SEGMENT}.adopt",
            "self._log.truncate(",
            "self._make_durable(adopted); self._log.truncate(",
        ),
        invariant=3,
        script="power-cut-in-a-truncation",
    ),
    "rejoin-without-barrier": Mutation(
        (f"{_SEGMENT}.rejoin", "barrier.clear(self.state)", "self.state"),
        invariant=1,
        script="slow-rebuild-without-a-zone",
    ),
    "delete-wal-without-images": Mutation(
        (f"{_SEGMENT}.trim", "self.shared.gc_cutoff, ", ""), invariant=8, script="eviction"
    ),
    "quorum-of-three": Mutation(
        (f"{_TRACKER}._advance", "self.rule.write - 1", "self.rule.write - 2"), invariant=1
    ),
    "keep-no-wal-for-laggards": Mutation(
        (f"{_SHIPPER}.held_everywhere", "self._tracker.held_everywhere", "self._tracker.vdl"),
        invariant=8,
        script="three-page-copies",
    ),
    "lease-from-the-answer": Mutation(
        (f"{_LINK}._on_response", "self.contact_at = self._sent_at", "self.contact_at = now"),
        invariant=11,
        seed=20,
    ),
    "count-a-lost-copy": Mutation(
        (f"{_LINK}._lost", "self._outbox.lost(self.address.name)", "pass"),
        invariant=1,
        script="lost-copy-of-a-waiting-commit",
        seed=1,
    ),
    "stop-after-a-full-disk": Mutation(
        (f"{_LINK}._keep_contact", "self._refused = False", "pass"),
        invariant=None,
        script="all-disks-full",
    ),
    "evict-the-third-page-node": Mutation(
        (f"{_TRACKER}.evict", "enough_page_copies(self.rule, set(with_pages))", "2"),
        invariant=8,
        script="three-page-copies",
    ),
    "any-four-complete-a-branch": Mutation(
        ("boreal.quorum.page_copies:why_branch_waits", "needed, unable =", 'return ""; _ ='),
        (
            "storage_node.log.missed_branches:MissedBranches._may_make",
            "return (",
            "return False and (",
        ),
        invariant=None,
        script="missed-branch",
    ),
}
