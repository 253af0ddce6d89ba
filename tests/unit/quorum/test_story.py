"""Goal: a seed's story is that of the run which `make simulate` plays, and it explains a failure.

Method: the command's output is compared with the seed's digests, and with the manual's excerpt.
"""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.quorum import story
from tests.quorum.play import RUNS, play
from tests.support.quorum.parts import Violation
from tests.support.quorum.simulator import run_seed
from tests.support.quorum.story import Story
from tests.unit.quorum.test_simulator import AdoptKeepsTheTail

MANUAL = (Path(__file__).parents[2] / "README.md").read_text()


def printed(*arguments):
    result = CliRunner().invoke(story.main, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output.splitlines()


def test_each_story_ends_with_the_digest_of_its_run():
    _, digests, _ = play(3)
    endings = [printed("3", "--run", run)[-1] for run in RUNS]
    assert [re.findall(r"digest is (\w+)", line)[0] for line in endings] == digests.split("-")


def test_the_excerpt_in_the_manual_is_from_its_seed():
    seed, excerpt = re.findall(r"tests.quorum.story (\d+)\n(.*?)```", MANUAL, re.DOTALL)[0]
    lines = iter(printed(seed))
    assert [line for line in excerpt.splitlines() if line != "..." and line not in lines] == []


def test_the_story_of_a_broken_rule_ends_with_the_step_that_broke_an_invariant():
    lines = []
    with pytest.raises(Violation):
        run_seed(0, AdoptKeepsTheTail(), observer=Story(lines.append))
    last_message = max(number for number, line in enumerate(lines) if "→" in line)
    assert "Adopt" in lines[last_message]
    assert "has the lineage" in "".join(lines[last_message:])
