"""Goal: presubmit spends its time on the likeliest failures, and names all that it leaves out.

Method: the pure planner, on invented durations.
"""

import pytest

from tests.durations import Duration
from tests.presubmit import FEATURES, plan
from tests.suites import SUITES

SMOKE, FAILED, CHANGED = "smoke/test_a.py", "released/test_a.py", "packaging/test_a.py"
QUICK, FEATURE, SLOW = "unit/test_a.py", "e2e/mysql/test_a.py", "integration/test_a.py"
UNRELATED = "e2e/regions/test_a.py"
BY_PRIORITY = (SMOKE, FAILED, CHANGED, QUICK, FEATURE, SLOW)


def files_of(planned):
    return [file for files in planned.files.values() for file in files]


@pytest.mark.parametrize(("budget_s", "count"), [(10, 0), (150, 2), (250, 4), (9999, 6)])
def test_tests_are_chosen_by_priority_while_they_fit_on_two_cores(budget_s, count):
    recorded = dict.fromkeys((*BY_PRIORITY, UNRELATED), Duration(100, 10))
    recorded[QUICK] = Duration(100, 1000)
    changed = (f"tests/{CHANGED}", "compute_node/engines/mysql/instance.py", "docs/regions.md")
    planned = plan(set(recorded), recorded, failed={FAILED}, changed=changed, budget_s=budget_s)
    assert files_of(planned) == list(BY_PRIORITY[:count])
    assert planned.left_out == dict.fromkeys((*BY_PRIORITY[count:], UNRELATED), 100)
    assert planned.seconds <= budget_s


def test_the_cheapest_cases_come_first_and_a_slow_test_is_left_out_of_its_file():
    few = "unit/test_few.py"
    recorded = {QUICK: Duration(50, 500), f"{QUICK}::test_slow": Duration(40, 1)}
    recorded |= {few: Duration(40, 50), f"{few}::test_many": Duration(2, 200)}
    planned = plan({QUICK, few}, recorded, budget_s=80)
    assert files_of(planned) == [QUICK]
    assert planned.left_out == {f"{QUICK}::test_slow": 40, few: 42}


def test_a_file_with_a_fleet_runs_whole_or_not_at_all():
    recorded = {FEATURE: Duration(1, 5), f"{FEATURE}::test_slow": Duration(100, 1)}
    assert plan({FEATURE}, recorded, failed={FEATURE}, budget_s=80).left_out == {FEATURE: 101}
    assert plan({FEATURE}, recorded, failed={FEATURE}, budget_s=180).left_out == {}


def test_a_failed_file_runs_before_longer_suites_and_before_its_neighbours():
    failed = "integration/test_z.py"
    recorded = {QUICK: Duration(200, 999), SLOW: Duration(1, 9), failed: Duration(1, 9)}
    assert files_of(plan(set(recorded), recorded, failed={failed})) == [failed, SLOW, QUICK]


def test_the_tests_of_a_changed_module_come_before_cheaper_ones():
    namesake = "integration/test_catalog.py"
    recorded = {SLOW: Duration(50, 500), namesake: Duration(50, 60)}
    planned = plan(set(recorded), recorded, changed={"server/catalog.py"}, budget_s=80)
    assert files_of(planned) == [namesake]


def test_of_deploy_only_the_static_cases_run():
    static, containers = "deploy/test_k8s.py", "deploy/test_k8s_pods.py"
    recorded = dict.fromkeys((static, containers), Duration(1, 9))
    assert files_of(plan(set(recorded), recorded)) == [static]


def test_a_file_without_a_record_runs_and_a_record_without_a_file_is_ignored():
    gone = dict.fromkeys((SLOW, f"{SLOW}::test_it"), Duration(1, 1))
    planned = plan({QUICK}, gone, failed={SLOW}, changed={f"tests/{SLOW}"})
    assert (files_of(planned), planned.left_out) == ([QUICK], {})


def test_every_feature_is_a_suite():
    assert FEATURES.keys() <= set(SUITES)
