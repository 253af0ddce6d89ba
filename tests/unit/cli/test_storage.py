"""Goal: `boreal storage` tells what needs attention, and a scrub fails if damage may remain.

Method: the control plane's answers are written by hand. tests/e2e/fleet has the real ones.
"""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from boreal.rpc.generated.fleet_pb2 import Damage, ListNodesResponse, NodeSummary
from boreal_cli.main import main
from boreal_cli.storage import scrub, view


def text(lines) -> str:
    return "\n".join(" ".join("".join(cell.text for cell in line).split()) for line in lines)


def damage(number: int, what: str, *, repaired: bool) -> Damage:
    why_not = "" if repaired else "no peer has it"
    return Damage(number=number, volume_id="v", what=what, repaired=repaired, why_not=why_not)


def scrubbed(request: int, *damages: Damage) -> NodeSummary:
    return NodeSummary(name="sn-1", scrub={"completed_request": request, "damages": damages})


def test_the_list_shows_spares_changes_and_remaining_damage() -> None:
    found = ListNodesResponse()
    found.nodes.add(name="sn-10", zone="a", state="ACTIVE", alive=True)
    found.nodes.add(name="sn-11", zone="a", state="ACTIVE", alive=True)
    found.nodes.add(name="sn-1", zone="a", state="REMOVED")
    found.nodes.add(name="sn-2", zone="a", state="DRAINING", silent_ms=9000, blocked="no room")
    active = found.nodes.add(name="sn-3", zone="b", state="ACTIVE", alive=True, groups=1)
    active.scrub.damages.extend([damage(1, "page 7", repaired=False)])
    found.changes.add(leaving="sn-2", joining="sn-10", step="COPYING", clusters=list("abcde"))
    report = view.to_json(found)
    assert [each["name"] for each in report["nodes"]] == ["sn-2", "sn-3", "sn-10", "sn-11"]
    shown = text(view.to_lines(report, 100))
    for part in (
        "sn-10 a learner",
        "sn-11 a spare",
        "draining, silent for 9 s",
        "sn-2: no room",
        "sn-2 → sn-10 a, b, c and 2 more copying",
        "sn-3 has not repaired page 7 (volume v): no peer has it",
    ):
        assert part in shown


def test_a_scrub_reports_its_own_repairs_and_all_that_remains() -> None:
    earlier = [damage(1, "page 1", repaired=True), damage(2, "page 2", repaired=False)]
    before = scrubbed(0, *earlier)
    unchanged = scrub.outcome(before, scrubbed(1, *earlier), 1)
    assert ([each.what for each in unchanged.damages], unchanged.is_sound) == (["page 2"], False)
    repaired = scrub.outcome(before, scrubbed(1, *earlier, damage(3, "page 2", repaired=True)), 1)
    assert ([each.number for each in repaired.damages], repaired.is_sound) == ([3], True)


def test_a_node_that_was_not_checked_is_not_sound() -> None:
    report = view.scrub_json([scrub.outcome(scrubbed(1), scrubbed(1), 2)])
    assert not report["sound"]
    assert "not scrubbed" in text(view.scrub_lines(report, 100))


@pytest.mark.parametrize("words", [["add"], ["replace", "sn-1"]])
def test_a_remote_fleet_is_told_how_to_start_a_node(words: list[str]) -> None:
    result = CliRunner().invoke(main, ["--control=127.0.0.1:1", "--insecure", "storage", *words])
    assert result.exit_code == 2
    assert "StatefulSet" in result.output
