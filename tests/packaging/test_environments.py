"""Goal: Boreal shares a project's environment, with its package names and its dependencies.

Method: uv installs Boreal beside the project of `project.py`, as an ordinary user, outside the
checkout. The Python is the oldest supported one, for which old releases have wheels.
"""

import shutil
import tomllib
import zipfile
from urllib.request import urlopen

import pytest
from uv import find_uv_bin

from boreal_launcher import PRIVATE_PACKAGES
from tests.packaging.installing import (
    ROOT,
    as_ordinary_user,
    conda_python,
    run_own_tests,
    scratch_directory,
)
from tests.packaging.project import Project
from tests.support.wheels import uv, uv_variables

pytestmark = pytest.mark.timeout(1800)

OLDEST_PYTHON = "3.14"
METADATA = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
LOWEST = ("--resolution=lowest-direct", "pytest>=8.3", "boto3>=1.41")
DATA_API, OWN_PACKAGE = "checks/test_orders.py", "checks/test_own.py"
IMPORT_OWN = ("python", "-c", f"import {', '.join(f'{x}.orders' for x in PRIVATE_PACKAGES)}")
AIOBOTOCORE, S3FS, OLD_BOTO3 = "aiobotocore>=3,<4", "s3fs>=2026.9", "boto3<1.45"
OLD_DBT, DBT = ("dbt-postgres==1.9.*", "dbt-core==1.9.*"), "dbt-postgres>=1.11"

OLD_BOTOCORE = """
import boto3, pytest
from botocore.exceptions import ClientError

def test_only_a_newer_call_is_refused(boreal_aws):
    rds = boto3.client("rds")
    rds.describe_db_clusters()
    rds.meta.events.register(
        "before-call.rds.DescribeEvents",
        lambda params, **_: params["body"].update(Action="DescribeBranches"),
    )
    with pytest.raises(ClientError, match="DescribeBranches.*upgrade botocore"):
        rds.describe_events()
    snapshot = {"DBClusterSnapshotIdentifier": "old", "DBClusterIdentifier": "main"}
    rds.create_db_cluster_snapshot(**snapshot)  # the model lacks members of its result
"""
OLD_GRPC = """
import pytest
from boreal.errors import BadUsage
from boreal.testing import cloned

def test_an_error_of_the_control_plane_keeps_its_type():
    with pytest.raises(BadUsage, match="absent"), cloned(source="absent"):
        pass
"""
WITHOUT_BOREAL = """
import importlib.util, os, boto3

def test_the_data_api():
    assert importlib.util.find_spec("boreal") is None
    assert os.environ["DATABASE_URL"].startswith("postgresql://")
    assert boto3.client("rds").describe_db_clusters()["DBClusters"][0]["Status"] == "available"
"""


@pytest.fixture(scope="module")
def user():
    with scratch_directory() as home:
        user = as_ordinary_user(home)
        shutil.copy(find_uv_bin(), home / "bin")
        user["env"] |= uv_variables()
        yield user


@pytest.fixture
def project(user):
    return Project.create(user, conda_python(OLDEST_PYTHON))


def test_the_wheel_takes_only_names_of_its_own(wheel):
    with urlopen(wheel) as file, zipfile.ZipFile(file) as archive:
        paths = [name.split("/") for name in archive.namelist()]
    assert [path for path in paths if not path[0].startswith("boreal")] == []
    assert {path[1] for path in paths if path[0] == "boreal_packages"} == {
        *PRIVATE_PACKAGES,
        "docs",
    }
    manual = {"/".join(path[1:]) for path in paths if path[1:2] == ["docs"]}
    assert manual == {str(page.relative_to(ROOT)) for page in ROOT.glob("docs/**/*.md")}
    in_checkout = {each.parent.name for each in ROOT.glob("*/py.typed")}
    assert in_checkout == {*PRIVATE_PACKAGES, "boreal", "boreal_launcher"}


@pytest.mark.parametrize(
    "others", [(AIOBOTOCORE,), (S3FS,), (OLD_BOTO3,), OLD_DBT, (DBT,)], ids=str
)
@pytest.mark.long
def test_the_dependencies_resolve_beside(others, tmp_path):
    (tmp_path / "others.in").write_text("\n".join(others))
    sources = (ROOT / "pyproject.toml", tmp_path / "others.in")
    uv("pip", "compile", "--quiet", f"--python-version={OLDEST_PYTHON}", *sources)


@pytest.mark.long
def test_each_process_gets_its_own_packages_with_the_oldest_dependencies(project, wheel):
    project.install(*LOWEST, *METADATA["dependencies"], f"boreal @ {wheel}")
    (project.directory / "storage_node").mkdir()  # a data directory is no package of the user's
    assert "--data-dir" in project.run("python", "-m", "storage_node", "--help")
    (project.directory / "storage_node").rmdir()
    for directory in ("own", "namespaces"):
        on_the_path = project.with_variables(PYTHONPATH=directory)
        on_the_path.run(*IMPORT_OWN)
        on_the_path.run("python", "-m", "warehouse.orders")
    project.install("--editable=own")
    project.run(*IMPORT_OWN)

    of_old_versions = {"checks/test_botocore.py": OLD_BOTOCORE, "checks/test_grpc.py": OLD_GRPC}
    for name, text in of_old_versions.items():
        (project.directory / name).write_text(text)
    on_the_path = project.with_variables(PYTHONPATH=str(project.directory / "own"))
    on_the_path.use_boreal(DATA_API, OWN_PACKAGE, *of_old_versions)


@pytest.mark.long
@pytest.mark.parametrize("source", ["wheel", "git_url"])
@pytest.mark.parametrize(
    ("others", "python_path"),
    [
        pytest.param(("--editable=own", AIOBOTOCORE), "", id="editable,aiobotocore"),
        # From 1.12, the installation of dbt-core downloads a file from GitHub.
        pytest.param((S3FS, DBT, "dbt-core<1.12"), "own", id="PYTHONPATH,s3fs,dbt"),
        pytest.param(("lab", *OLD_DBT, OLD_BOTO3), "", id="lab,old-dbt,old-boto3"),
    ],
)
def test_boreal_works_beside(project, request, source, others, python_path):
    project.install(f"boreal @ {request.getfixturevalue(source)}", "pytest", "boto3", *others)
    if python_path:
        project = project.with_variables(PYTHONPATH=str(project.directory / python_path))
    if "lab" in others:
        project.run("python", "-c", "from lab.experiment import Experiment, Run")
    project.use_boreal(DATA_API, *(() if "lab" in others else (OWN_PACKAGE,)))


@pytest.mark.long
def test_the_smoke_suite_passes_with_the_oldest_dependencies_and_extras(project, wheel):
    extras = METADATA["optional-dependencies"]
    needed = [each for name in ("aws-cli", "console", "warehouse") for each in extras[name]]
    tools = ("pytest-asyncio>=1", "pytest-timeout>=2.4", "hypothesis>=6.130")
    project.install(*LOWEST, *METADATA["dependencies"], *needed, *tools, f"boreal @ {wheel}")
    assert " passed" in run_own_tests(project.user["cwd"], "tests/smoke")


@pytest.mark.long
@pytest.mark.parametrize("installer", ["uv tool", "uv tool run pipx"], ids=["uv", "pipx"])
def test_as_a_tool_it_serves_the_tests_of_another_environment(project, wheel, installer):
    project.install("pytest", "boto3==1.34.0")  # too old to share with Boreal
    (project.directory / "test_alone.py").write_text(WITHOUT_BOREAL)
    path = f"{project.user['env']['PATH']}:{project.directory}"
    python, scripts = str(conda_python(OLDEST_PYTHON)), str(project.directory)
    project = project.with_variables(
        PATH=path, UV_PYTHON=python, UV_TOOL_BIN_DIR=scripts, PIPX_BIN_DIR=scripts
    )
    project.run(*installer.split(), "install", f"boreal @ {wheel}")
    try:
        project.up()
        assert "1 passed" in project.run("boreal", "exec", "--", "pytest", "test_alone.py")
    finally:
        project.delete_fleet()
