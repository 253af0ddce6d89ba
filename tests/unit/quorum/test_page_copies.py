"""Goal: a branch does not leave a volume's pages on too few disks.

Method: sets written out by hand.
"""

import pytest

from boreal.quorum import SIX_WAY
from boreal.quorum.page_copies import why_branch_waits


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
