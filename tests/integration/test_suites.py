"""Goal: a suite passes only if its tests ran and passed, and its reports give the durations.

Method: the runner starts pytest on directories of one test.
"""

import subprocess

import pytest

from tests.durations import TESTS, Duration
from tests.suites import Suite, refreshed, run_suites, source_tree
from tests.support.services import DECLARED_SKIP


@pytest.fixture(autouse=True)
def _without_plugins(monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")


def suite_with(directory, source):
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "test_one.py").write_text(f"import os, pathlib, time, pytest\n{source}\n")
    return Suite(directory, directory / "output")


@pytest.mark.parametrize(
    ("body", "counts"),
    [
        ("pass", (1, 0, 0)),
        ("assert False", (0, 1, 0)),
        ("os._exit(0)", (0, 1, 0)),
        ("pytest.skip('later')", (0, 1, 0)),
        (f"pytest.skip('{DECLARED_SKIP}needs root')", (0, 0, 1)),
    ],
)
def test_the_result_and_what_a_resumed_run_leaves_out(tmp_path, body, counts):
    suite = suite_with(tmp_path, f"def test_it(): {body}")
    result = suite.run("10000-10001", tree="this")
    assert result[:3] == counts
    assert suite.last_pass("this") == (None if result.failed else result)
    assert suite.last_pass("another") is None
    named = [each.rpartition(".")[2] for each in suite.failures()]
    assert named == ["test_it: assert False"] * (body == "assert False")


def test_a_failure_is_summarized_by_its_first_and_last_line(tmp_path):
    printed = "up failed:\n" + "a phase\n" * 100 + "the cause\n"
    suite = suite_with(tmp_path, f"def test_it(): raise ValueError({printed!r})")
    suite.run("10000-10001")
    (failure,) = suite.failures()
    assert failure.endswith("test_it: ValueError: up failed: ... the cause")


def test_the_source_tree_is_what_git_does_not_ignore(tmp_path):
    assert source_tree(tmp_path) is None
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    (tmp_path / ".gitignore").write_text("*.log\n")
    first = source_tree(tmp_path)
    (tmp_path / "run.log").write_text("output")
    subprocess.run(["git", "add", "."], cwd=tmp_path, check=True)
    assert source_tree(tmp_path) == first
    (tmp_path / "new.py").write_text("a")
    second = source_tree(tmp_path)
    (tmp_path / "new.py").write_text("b")
    assert len({first, second, source_tree(tmp_path)}) == 3


def test_only_a_whole_run_replaces_the_records_of_its_suite(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(TESTS.parent))
    monkeypatch.setenv("PYTEST_PLUGINS", "tests.support.fixture_time")
    (tmp_path / "pytest.ini").touch()
    source = "@pytest.fixture(scope='module')\ndef shared(): pass\ndef test_it(shared): pass"
    suite = suite_with(tmp_path / "tests" / "unit", source)
    old = dict.fromkeys(("unit/test_gone.py", "unit/aws_api/test_other.py"), Duration(9, 9))
    suite.run("10000-10001", arguments=("-k", "it"))
    assert refreshed(old, {"unit": suite}) == old
    suite.run("10000-10001")
    cases = {name: each.cases for name, each in refreshed(old, {"unit": suite}).items()}
    assert cases == {"unit": 0, "unit/test_one.py": 1, "unit/aws_api/test_other.py": 9}
    (case,) = suite.cases()
    assert case.find("properties/property").get("name") == "shared_fixtures_s"


def test_the_first_failure_interrupts_the_running_suite_and_starts_no_other(tmp_path):
    marker = tmp_path / "fleet"
    path = f"pathlib.Path({str(marker)!r})"
    sources = {
        "unit": f"def test_it():\n while not {path}.exists(): time.sleep(0.01)\n assert False",
        "smoke": f"def test_it(request):\n request.addfinalizer({path}.unlink)\n"
        f" {path}.touch()\n while True: time.sleep(0.01)",
        "deploy": "def test_it(): pass",
    }
    suites = {name: suite_with(tmp_path / name, source) for name, source in sources.items()}
    results = run_suites(suites, exit_first=True)
    assert {name: result.failed for name, result in results.items()} == {"unit": 1}
    assert not marker.exists()
    assert not suites["deploy"].log.exists()
