"""Goal: the pytest plugin's options take their values after a space, as after `=`, and a run that
uses no fixture loads none of Boreal's large dependencies.

Method: a real pytest runs a project that needs its configuration file and its `conftest.py`.
"""

import os
import subprocess
import sys

import pytest

from tests.support.waiting import TIMEOUT_S

PROJECT = {
    "pytest.ini": """[pytest]
testpaths = checks
pythonpath = source
addopts = -Werror -pno:asyncio
""",
    "source/application.py": "",
    "checks/conftest.py": "import application\npytest_plugins = ['boreal.testing']",
    "checks/test_user.py": """
def test_options(pytestconfig, boreal_prepare):
    print(*(pytestconfig.getoption(f"boreal_{x}") for x in ("data_dir", "from", "engine")))
""",
}


@pytest.mark.parametrize(
    ("arguments", "added"),
    [
        ("--boreal-data-dir ../fleet --boreal-from source --boreal-engine mysql", ""),
        ("--boreal-from=source", "--boreal-engine mysql --boreal-data-dir ../fleet"),
        (
            "--boreal-data-dir=../fleet --boreal-from=source --boreal-engine=mysql",
            "--disable-plugin-autoload",
        ),
    ],
    ids=["spaces", "variable", "without the entry point"],
)
def test_a_value_is_not_taken_for_a_path_of_tests(tmp_path, arguments, added):
    (tmp_path / "fleet").mkdir()
    for name, text in PROJECT.items():
        path = tmp_path / "project" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "--capture=no", *arguments.split()],
        cwd=tmp_path / "project",
        env={**os.environ, "PYTEST_ADDOPTS": added},
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert run.returncode == 0, run.stdout + run.stderr
    assert "../fleet source mysql" in run.stdout


UNUSED = """
import sys

pytest_plugins = ["boreal.testing"]

def pytest_unconfigure(config):
    config._cleanup_stack.close()  # the deletion of the workspace counts too
    print("loaded:", sorted({"botocore", "grpc", "psycopg"} & sys.modules.keys()))
"""
IS_UNUSED = "import sys\ndef test(): assert not {'botocore', 'grpc'} & sys.modules.keys()"


@pytest.mark.parametrize("workers", [0, 1])
def test_a_run_without_a_fixture_imports_neither_grpc_nor_botocore(tmp_path, workers):
    (tmp_path / "conftest.py").write_text(UNUSED)
    (tmp_path / "test_user.py").write_text(IS_UNUSED)
    run = subprocess.run(
        [sys.executable, "-m", "pytest", f"--numprocesses={workers}"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert run.returncode == 0, run.stdout + run.stderr
    assert "loaded: []" in run.stdout
