"""Goal: the differential test plans, judges and shortens correctly. Method: its pure parts."""

import random

import pytest

from tests.differential.background import Keeps, is_allowed
from tests.differential.comparison import assert_same_contents
from tests.differential.expected import REFUSALS, find_refusal
from tests.differential.operations import operations_for
from tests.differential.scripts import named_script
from tests.differential.steps import Coverage, Step, choose_operation, shorten


@pytest.mark.parametrize("text", ["clone:7", "restore:0:aws:kill=aws", "pause:3:overlap=clone"])
def test_a_step_reads_back_as_it_is_printed(text):
    assert str(Step.parse(text)) == text


@pytest.mark.parametrize("text", ["clone", "clone:x", "clone:1:kill", "clone:1:speed=2"])
def test_a_malformed_step_is_refused(text):
    with pytest.raises(ValueError, match="OPERATION:SEED"):
        Step.parse(text)


@pytest.mark.parametrize(
    ("keeps", "right", "wrong"),
    [
        (Keeps.ALL, [{1, 2, 4}, {1, 2, 3, 4}], [{1, 2}, {2, 4}]),
        (Keeps.FIRST, [{1}, {1, 2, 3}, {1, 2, 4}], [set(), {1, 4}]),
        (Keeps.LAST, [set(), {3, 4}, {2, 4}], [{1, 2, 4}, {2}]),
        (Keeps.NONE, [set()], [{3}, {1}]),
    ],
)
def test_which_commits_an_operation_must_keep(keeps, right, wrong):
    """1 preceded the operation, and the answer to 3 was lost."""
    assert [each for each in right + wrong if is_allowed(keeps, [1, 2, 4], 1, each)] == right


def test_rows_are_compared_in_any_order_but_with_their_duplicates():
    assert_same_contents("it", {"t": [1, 2, 2]}, {"t": [2, 1, 2]})
    for found in ({"t": [1, 2]}, {}, {"t": [1, 2, 2], "u": [1]}):
        with pytest.raises(AssertionError, match="it differs"):
            assert_same_contents("it", {"t": [1, 2, 2]}, found)


@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_the_plan_reaches_every_operation_and_pair(engine):
    operations, coverage = list(operations_for(engine, "local").values()), Coverage()
    chance, last_copy = random.Random(1), None
    for _ in range(200):
        chosen = choose_operation(chance, operations, operations, coverage, last_copy)
        coverage.add(chosen.name, last_copy if chosen.copies else None, [])
        last_copy = chosen.name if chosen.copies else last_copy
    assert coverage.missing_pairs(operations) == []
    assert min(coverage.operations[each.name] for each in operations) >= 5


def test_shortening_keeps_only_what_the_failure_needs():
    def fails(steps):
        return Step("clone", 3, kill="control") in steps and steps[-1].seed == 9

    shortened = shorten([Step("clone", seed, kill="control") for seed in range(10)], fails)
    assert list(map(str, shortened)) == ["clone:3:kill=control", "clone:9"]


def test_a_refusal_is_expected_only_of_its_operations_and_with_its_cause():
    message = "logical replication does not carry blue's change of the schema"
    assert find_refusal("blue-green", message, migrated=True)
    assert not find_refusal("blue-green", message, migrated=False)
    assert not find_refusal("clone", message, migrated=True)
    for refusal in REFUSALS:
        assert set(refusal.operations.split()) <= operations_for("postgres", "local").keys()
        assert not isinstance(refusal.remedy, str) or named_script("postgres", refusal.remedy)
