"""The bugs that the tests must notice.

`python -m tests.simulation.mutations TEST` runs a test of `BEYOND_THE_SIMULATION` with its bug.
"""

import sys

from tests.simulation.mutation import Mutation

_SEGMENT = "storage_node.log.segment:Segment"
_LOG = "storage_node.log.volume_log:VolumeLog"
_SHIPPER = "compute_node.shipping.shipper:Shipper"
_LINK = "compute_node.shipping.link:StorageLink"
_TRACKER = "boreal.quorum.durability:DurabilityTracker"
_STATE = "boreal.quorum.segment:SegmentState"
_CHOOSE = "boreal.quorum.recovery:choose_source"
_CARRIED_OUT = "boreal.quorum.recovery:RecoveryPlan.carried_out"
_BARRIER = "boreal.quorum.rejoin:RejoinBarrier"
_BARRIER_QUORUM = "boreal.quorum.membership:barrier_quorum"
_DECIDE = "storage_node.log.catch_up:decide"
_JOINING = "storage_node.log.joining:JoiningCopy"
_SERVICE = "storage_node.log.service:StorageLogService"
_HORIZONS = "compute_node.shipping.gc_horizons:GcHorizons.advance"


def _fence_only(nodes):
    fence = "compute_node.storage.volume_client:VolumeClient.fence"
    return Mutation(
        (fence, "self.rule.write", str(nodes)),
        (_CHOOSE, "< rule.write", f"< {nodes}"),
        invariant=11,
        script="recovery-with-three-nodes",
    )


MUTATIONS = {
    "acknowledge-without-sync": Mutation(
        ("storage_node.log.segment_file:SegmentFile.sync", "os.fdatasync(self.descriptor)", ""),
        invariant=1,
        script="power-cut-of-all",
    ),
    "retry-a-failed-sync": Mutation(
        (f"{_SEGMENT}.flush", "self._staged = self.state\n", "pass\n"),
        (f"{_LOG}.sync", "file.withdraw(tail)", "pass"),
        (f"{_LOG}.sync", "self.written = self.end\n", "pass\n"),
        invariant=3,
        script="power-cut-after-failed-syncs",
    ),
    "promise-in-memory": Mutation(
        (f"{_SEGMENT}.fence", "self._make_durable(fenced)", "self._state = self._staged = fenced"),
        invariant=3,
        script="append-between-fence-and-adopt",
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
        (f"{_LINK}._on_response", "self.contact_at = sent.at", "self.contact_at = now"),
        invariant=11,
        script="writer-is-muted-with-groups-in-flight",
    ),
    "lease-from-the-newest-append": Mutation(
        (f"{_LINK}._on_response", "self.contact_at = sent.at", "self.contact_at = self._sent_at"),
        invariant=11,
        script="writer-is-muted-with-groups-in-flight",
    ),
    "count-a-lost-copy": Mutation(
        (f"{_LINK}._lost", "self._outbox.lost(self.address.name)", "pass"),
        invariant=1,
        script="lost-copy-of-a-waiting-commit",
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
    "recover-from-the-longest": Mutation(
        (_CHOOSE, "fenced[name].position", "fenced[name].scl"),
        invariant=1,
        script="fence-races-append",
    ),
    "recover-from-the-newest-lineage": Mutation(
        (_CHOOSE, "fenced[name].position", "fenced[name].lineage.last.epoch, fenced[name].scl"),
        invariant=1,
        script="recovery-with-laggards",
    ),
    "recover-from-any": Mutation((_CHOOSE, "fenced[name].position", "0"), invariant=1),
    "fence-two": _fence_only(2),
    "fence-three": _fence_only(3),
    "serve-before-all-adopted": Mutation(
        (_CARRIED_OUT, "state.lineage == self.lineage and ", ""),
        invariant=1,
        script="recovery-with-laggards",
    ),
    "serve-before-laggards-caught-up": Mutation(
        (_CARRIED_OUT, " and state.scl >= self.end", ""),
        invariant=1,
        script="recovery-with-laggards",
    ),
    "append-without-adopting": Mutation(
        (f"{_STATE}.check_follows", "epoch != self.lineage.last.epoch", "False"),
        (f"{_LINK}._adopt", "stub.Adopt(", "stub.GetPosition("),
        (f"{_LINK}._checked", "!= self._outbox.lineage", "is None"),
        invariant=3,
        script="node-misses-a-recovery",
    ),
    "append-despite-a-promise": Mutation(
        (f"{_STATE}.check_follows", "self.check_epoch(epoch)", "pass"),
        invariant=3,
        script="append-between-fence-and-adopt",
    ),
    "adopt-keeps-the-tail": Mutation(
        (f"{_STATE}.adopt", "min(self.scl, divergence)", "self.scl"),
        invariant=3,
        script="fence-races-append",
    ),
    "adopt-truncates-at-the-last-epoch": Mutation(
        (f"{_STATE}.adopt", "min(self.scl, divergence)", "min(self.scl, lineage.last.start)"),
        invariant=3,
        script="former-wal-through-two-failovers",
    ),
    "catch-up-across-lineages": Mutation(
        (_DECIDE, "if followed is not None:", "if False:"),
        (_DECIDE, "peer.lineage == own.lineage and ", ""),
        (f"{_SEGMENT}.fill", "self.state.catch_up_from(lineage)", "lineage = self.state.lineage"),
        invariant=3,
        script="peer-adopts-before-a-catch-up-reads",
    ),
    "serve-wal-to-a-former-epoch": Mutation(
        ("storage_node.log.service:_find", "segment.check_epoch(ref.epoch)", "pass"),
        invariant=3,
        script="peer-adopts-before-a-catch-up-reads",
    ),
    "barrier-from-one": Mutation(
        (_BARRIER_QUORUM, "else rule.read", "else 1"), invariant=1, script="rebuild-among-laggards"
    ),
    "rebuilt-copy-counts-at-once": Mutation(
        (f"{_SEGMENT}.create_joining", "joining=True", "joining=False"),
        invariant=8,
        script="members-fail-after-a-replacement",
    ),
    "rebuilt-copy-forgets-the-promise": Mutation(
        (f"{_BARRIER}.clear", "max(state.promised, self.promised)", "state.promised"),
        invariant=3,
        script="rebuild-between-fence-and-adopt",
    ),
    "no-rebuild-from-fenced-peers": Mutation(
        (_DECIDE, "(joining or not peer.fenced)", "not peer.fenced"),
        invariant=None,
        script="recovery-waits-for-a-rebuild",
    ),
    "discard-without-asking": Mutation(
        ("storage_node.log.discard:discard_copy", "await _check_peers(", "("),
        invariant=None,
        script="two-evicted-and-two-lost",
    ),
    "keep-no-wal-for-the-silent": Mutation(
        (f"{_TRACKER}.held_everywhere", "== self.rule.copies - len(self._evicted)", ""),
        invariant=8,
        script="new-writer-never-hears-a-node",
    ),
    "delete-wal-inside-a-record": Mutation(
        (_HORIZONS, "next(held, self.pgmrpl)", "held_everywhere"),
        invariant=8,
        script="slow-node-in-a-load",
    ),
    "delete-all-wal": Mutation(
        (f"{_SEGMENT}.trim", "self.shared.gc_horizon, self.shared.gc_cutoff,", "self.state.scl,"),
        invariant=8,
        script="eviction",
    ),
    "delete-wal-before-the-new-start": Mutation(
        (f"{_SEGMENT}.trim", "self._make_durable(", "self._state = self._staged = ("),
        invariant=3,
        script="restart-after-a-deletion",
    ),
    "evict-regardless-of-pages": Mutation(
        (f"{_SHIPPER}._evict", " if link.address.has_pages", ""),
        invariant=8,
        script="three-page-copies",
    ),
    "appends-ignore-the-members": Mutation(
        ("storage_node.log.append:AppendHandler._stage", "segment.check_membership", ""),
        invariant=25,
        script="members-fail-after-a-replacement",
    ),
    "fences-ignore-the-members": Mutation(
        (f"{_SERVICE}.Fence", "segment.check_membership", ""),
        invariant=25,
        script="members-fail-after-a-replacement",
    ),
    "membership-epoch-in-memory": Mutation(
        (f"{_SEGMENT}.enforce", "self._make_durable(", "self._state = self._staged = ("),
        invariant=25,
        script="members-fail-after-a-replacement",
    ),
    "rebuilt-copy-forgets-the-members": Mutation(
        (f"{_SEGMENT}.rejoin", "(cleared)", "(replace(cleared, membership_epoch=0))"),
        invariant=25,
        script="members-fail-after-a-replacement",
    ),
    "barrier-from-any-member": Mutation(
        (f"{_BARRIER}.of", " if state.membership_epoch >= since_epoch", ""),
        (f"{_JOINING}.take_barrier", " if s.membership_epoch >= since_epoch", ""),
        invariant=25,
        script="members-miss-a-replacement",
    ),
    "replacement-barrier-from-three": Mutation(
        (_BARRIER_QUORUM, "rule.write if", "rule.read if"),
        invariant=25,
        script="members-miss-a-replacement",
    ),
    "learner-counts-as-it-is": Mutation(
        (f"{_BARRIER}.clear", "< self.position:", "< self.position and not self.since_epoch:"),
        invariant=25,
        script="writer-misses-a-replacement",
    ),
    "new-member-never-heard-the-writer": Mutation(
        (f"{_SEGMENT}.rejoin", "self._heard_at = self._clock()", "pass"),
        invariant=11,
        script="former-member-renews-a-lease",
    ),
    "count-a-former-member": Mutation(
        (f"{_TRACKER}.set_members", "in gone:", "in ():"),
        (f"{_SHIPPER}.set_members", "self._drop(name)", "pass"),
        invariant=1,
        script="quorum-only-with-the-former-member",
    ),
}
"""The bugs that the simulation notices."""

BEYOND_THE_SIMULATION = {
    "unit/quorum/test_discard.py": (
        "boreal.quorum.discard:check_discard",
        "sound_with_pages and ",
        "",
    ),
    "unit/quorum/test_membership.py": (
        "boreal.quorum.membership:departed",
        "after.get(name) != since",
        "name not in after",
    ),
    "unit/compute_node/test_membership.py -k two_membership_epochs": (
        "compute_node.storage.group_client:GroupClient.set_members",
        "waiting.set_result(None)",
        "pass",
    ),
    "unit/compute_node/test_recovery.py -k rebuilt_after_the_fence": (
        "compute_node.storage.recovery:_read",
        "=state.lineage.last.epoch",
        "=0",
    ),
    "unit/compute_node/test_log_source.py -k fenced_nodes_make_nothing": (
        "compute_node.storage.log_view:_durable",
        "not state.fenced",
        "True",
    ),
    "unit/control_plane/test_fleet_changes.py -k keeps_its_live_predecessor": (
        "control_plane.fleet.changes:_predecessors",
        "*earlier, leaving",
        "leaving,",
    ),
    "unit/control_plane/test_fleet_changes.py -k announces_no_node": (
        "control_plane.fleet.changes:_behind_reason",
        "if learner.knows_groups",
        "if True",
    ),
    "unit/storage_node/test_rebuild.py -k former_copy": (
        "storage_node.log.rebuild:Rebuild._why_useless",
        "and group.learning",
        "and False",
    ),
    "unit/storage_node/test_rebuild.py -k after_the_loss": (
        f"{_JOINING}.until_member",
        "membership.as_of <= self._begun_at or ",
        "",
    ),
    "integration/storage_node/test_wal_garbage_collection.py -k evicted_node": (
        f"{_SEGMENT}.raise_gc_horizon",
        "self.shared.pgmrpl > self.state.scl",
        "False",
    ),
    "integration/storage_node/test_page_service.py -k proves_durable": (
        "storage_node.pages.volume:PageVolume._wait_for",
        " <= self.shared.lineage_epoch",
        "",
    ),
}
"""Bugs in readers and page processes, or that need several replacements: each by the tests that
fail with it.
"""

if __name__ == "__main__":
    import pytest

    Mutation(BEYOND_THE_SIMULATION[sys.argv[1]], invariant=None).apply()
    options = ("-p", "no:cacheprovider", "--timeout=60")  # with its bug, a test may wait in vain
    sys.exit(pytest.main([*f"tests/{sys.argv[1]}".split(), *options]))
