"""Goal: a copy is discarded exactly when the others are enough to rebuild it.

Method: reports written out by hand; then scripts in the simulator, also with one part of the rule
left out, which must end in a breach.
"""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from boreal.errors import QuorumUnavailable
from boreal.quorum.discard import FOR_DAMAGED, FOR_STRANDED, OwnCopy, PeerReport, check_discard
from tests.support.quorum.parts import Violation
from tests.support.quorum.rules import Rules
from tests.support.quorum.script import Script, node

NEEDED_LSN = 100
SOUND = PeerReport(scl=NEEDED_LSN, has_failure=False)
BEHIND = PeerReport(scl=NEEDED_LSN - 1, has_failure=False)
FAILED = PeerReport(scl=NEEDED_LSN, has_failure=True)


def copy_with(*, sound, behind="", failed="", is_stranded=True):
    """The copy of the node C, whose peers are A, B, D, E and F."""
    peers = dict.fromkeys(sound, SOUND) | dict.fromkeys(behind, BEHIND)
    peers |= dict.fromkeys(failed, FAILED)
    return OwnCopy(needed_lsn=NEEDED_LSN, is_stranded=is_stranded, peers=peers)


@pytest.mark.parametrize(
    ("sound_peers", "copies", "is_allowed"),
    [
        (FOR_DAMAGED, [copy_with(sound="ABDEF")], True),
        (FOR_DAMAGED, [copy_with(sound="ABDE", failed="F")], False),
        (FOR_DAMAGED, [copy_with(sound="ABDE", behind="F")], False),
        (FOR_STRANDED, [copy_with(sound="ABD")], True),
        (FOR_STRANDED, [copy_with(sound="BDE", behind="A")], False),  # none has pages
        (FOR_STRANDED, [copy_with(sound="AD", behind="E")], True),  # C goes before E
        (FOR_STRANDED, [copy_with(sound="AD", behind="B")], False),  # and after B
        (FOR_STRANDED, [copy_with(sound="AD", behind="E", is_stranded=False)], False),
        (FOR_STRANDED, [copy_with(sound="AD", failed="E")], False),
        (FOR_STRANDED, [copy_with(sound="A", behind="DEF")], False),
        (FOR_STRANDED, [copy_with(sound="ABD"), copy_with(sound="ABDE")], True),
        (FOR_STRANDED, [copy_with(sound="ABD"), copy_with(sound="ABE")], False),
    ],
)
def test_a_discard_needs_enough_sound_peers_and_one_with_pages(sound_peers, copies, is_allowed):
    by_volume = {f"volume-{number}": copy for number, copy in enumerate(copies)}
    with nullcontext() if is_allowed else pytest.raises(QuorumUnavailable):
        check_discard("C", by_volume, {"A"}, sound_peers=sound_peers)


class DiscardsWithoutAsking(Rules):
    def check_discard(self, node, copy, with_pages):
        """A stranded copy is of no use anyway."""


class DiscardIgnoresPages(Rules):
    def check_discard(self, node, copy, with_pages):
        super().check_discard(node, copy, copy.peers)


def two_stranded_and_two_lost(rules):
    script = Script(rules)
    script.evict_all_but("3456")
    script.lose(3)
    script.lose(4)
    return script


def test_two_stranded_copies_with_two_sound_peers_are_rebuilt_one_after_the_other():
    script = two_stranded_and_two_lost(Rules())
    assert [script.discard(number) for number in (2, 1, 2)] == [False, True, False]
    assert script.rejoin(1, "256")
    assert script.discard(2)
    assert script.rejoin(2, "156")
    assert [script.world.segments[node(number)].log for number in (1, 2)] == [script.first.log] * 2


def test_it_is_noticed_if_too_few_copies_remain():
    script = two_stranded_and_two_lost(DiscardsWithoutAsking())
    assert script.discard(1)
    with pytest.raises(Violation, match="too few remain"):
        script.discard(2)


def discards_the_last_copy_with_pages(rules):
    # Release 2.0 evicted one of three nodes with pages, so such a copy may be stranded.
    script = Script(rules)
    script.evict_all_but("12456")
    group = replace(script.world.group, with_pages=frozenset(map(node, "123")))
    script.world.groups[-1] = script.world.segments[node(3)].group = group
    script.lose(1)
    script.lose(2)
    return script.discard(3)


def test_it_is_noticed_if_no_copy_with_pages_remains():
    assert not discards_the_last_copy_with_pages(Rules())
    with pytest.raises(Violation, match="no member with pages"):
        discards_the_last_copy_with_pages(DiscardIgnoresPages())
