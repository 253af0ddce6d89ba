"""Goal: a copy is discarded exactly when the others are enough to rebuild it.

Method: reports written out by hand.
"""

from contextlib import nullcontext

import pytest

from boreal.errors import QuorumUnavailable
from boreal.quorum.discard import FOR_DAMAGED, FOR_STRANDED, OwnCopy, PeerReport, check_discard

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
