"""Goal: neither an eviction nor a branch leaves a volume's pages on too few disks.

Method: sets written out by hand; and a script in the simulator, also with a rule that keeps only
two page copies, which must end in a breach.
"""

import pytest

from boreal.quorum import SIX_WAY
from boreal.quorum.page_copies import why_branch_waits
from tests.support.quorum.parts import Violation
from tests.support.quorum.rules import Rules
from tests.support.quorum.script import Script, node


@pytest.mark.parametrize(
    ("with_pages", "made", "absent", "past_point", "why"),
    [
        ("135", "123456", "", "", ""),
        ("135", "3456", "12", "", ""),  # a zone is away
        ("135", "2456", "13", "", ""),
        ("135", "3456", "", "1", ""),  # 1 copies it from its peers
        ("135", "2456", "", "", "1, 3 could not make it"),
        ("135", "3456", "12", "1", "no longer on 1"),
        ("135", "3456", "12", "2", ""),
        ("135", "456", "123", "", "only 3 storage nodes"),
        ("12", "3456", "12", "", "1, 2 could not make it"),
        ("123456", "3456", "12", "12", ""),
        ("123456", "456", "", "", "only 3 storage nodes"),
    ],
)
def test_a_branch_waits_for_enough_page_copies(with_pages, made, absent, past_point, why):
    found = why_branch_waits(
        SIX_WAY,
        made=set(made),
        with_pages=set(with_pages),
        absent=set(absent),
        past_point=set(past_point),
    )
    assert why in found
    assert bool(found) == bool(why)


class KeepsTwoPageCopies(Rules):
    def evict(self, tracker, limit_bytes, group):
        tracker.evict(limit_bytes, group.with_pages - {node(1)})


def one_page_node_away(rules):
    script = Script(rules, page_copies=3)
    script.evict_all_but("23456")
    return script


def test_the_last_page_copy_catches_up_after_two_disks_are_lost():
    script = one_page_node_away(Rules())
    script.lose(2)
    script.lose(3)
    segments = script.world.segments
    assert all(segments[node(n)].state.start <= segments[node(1)].state.scl for n in "456")


def test_it_is_noticed_if_one_of_three_page_nodes_is_evicted():
    with pytest.raises(Violation, match="of the nodes with pages only"):
        one_page_node_away(KeepsTwoPageCopies())
