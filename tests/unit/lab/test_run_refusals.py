"""Goal: `boreal experiment run` refuses what it cannot run, before it starts anything."""

import pytest
from click.testing import CliRunner

from lab.__main__ import main


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ("node-replaced --against=compose", "uses replace, and the lab creates no containers"),
        ("chaos --against=kubernetes", "uses clone"),
        ("zone-lost --against=compose --data-dir=x", "is for local clusters"),
        ("zone-lost --against=kubernetes --context=x", "go together"),
        ("zone-lost --engine=oracle", "is not one of"),
        ("zone-lost --seed=1,5-2", "nor a range"),
        ("zone-lost --seed=1-2 --report=x.html", "leave it out for several"),
    ],
)
def test_what_cannot_be_run_is_refused_at_once(arguments: str, why: str) -> None:
    refused = CliRunner().invoke(main, ["run", *arguments.split()])
    assert refused.exit_code
    assert why in " ".join(refused.output.split())
