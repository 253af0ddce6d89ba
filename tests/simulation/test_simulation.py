"""Goal: the WAL path keeps its invariants in the simulation, which notices if it does not.

Method: the simulators' commands, as processes.
"""

import re
import subprocess
import sys

import pytest

from tests.durations import TESTS
from tests.simulation.mutations import BEYOND_THE_SIMULATION, MUTATIONS
from tests.simulation.scripts import RARE
from tests.simulation.stories import STORIES


def run(module, *arguments, status=0):
    command = (sys.executable, "-m", module, *arguments)
    ended = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True, check=False)
    assert ended.returncode == status, ended.stdout + ended.stderr
    return ended.stdout


def test_random_scenarios():
    assert "40 seeds, 0 failed" in run("tests.simulation", "seeds", "1-40")


def test_a_seed_decides_everything():
    first, second = (
        dict(re.findall(r"seed (\d): (\w+)", run("tests.simulation", "seeds", order)))
        for order in ("1,2", "2,1")
    )
    assert first == second
    assert first["1"] != first["2"]


def test_each_story_shows_its_lesson():
    assert run("tests.simulation", "stories").count("every invariant holds") == len(STORIES)


def test_each_rare_coincidence_is_survived():
    assert run("tests.simulation", "scripts").count("every invariant holds") == len(RARE)


@pytest.mark.parametrize(
    "names",
    [["any-four-complete-a-branch", "quorum-of-three"], pytest.param([], marks=pytest.mark.long)],
    ids=["two", "all"],
)
def test_each_mutation_is_caught(names):
    caught = re.findall(r"(?m)^([\w-]+), seed", run("tests.simulation", "mutations", *names))
    assert caught == (names or [*MUTATIONS])


@pytest.mark.long
@pytest.mark.parametrize("test", BEYOND_THE_SIMULATION, ids=lambda test: test.rpartition("/")[2])
def test_each_other_mutation_fails_its_test(test):
    assert " failed" in run("tests.simulation.mutations", test, status=pytest.ExitCode.TESTS_FAILED)


def test_a_failure_shrinks_to_its_cause():
    arguments = ("seeds", "0", "--script=three-page-copies", "--mutation=evict-the-third-page-node")
    told = run("tests.simulation", *arguments, status=1)
    assert "seed 0: invariant 8" in told
    assert [kind in told for kind in ("sn-1 is killed", "loses its disk")] == [True, False]


@pytest.mark.parametrize("module", ["quorum.regions", "control_plane.play"])
def test_the_models_of_make_simulate_start(module):
    assert f"-m tests.{module} " in (TESTS.parent / "Makefile").read_text()
    assert "1 seeds, 0 with a breach" in run(f"tests.{module}", "1")
