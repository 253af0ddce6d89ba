"""`pip install` gives the whole product: from a wheel or a git URL, Boreal starts with contrib.

Each case installs into a fresh venv of conda-forge's newest supported Python, and runs as an
ordinary user, with an empty cache and no compiler on PATH. The git URL is therefore built with
ziglang, as the image of tests/deploy is. Needs PyPI and conda-forge.
"""

import os
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from boreal import conda
from boreal.accounts import Account
from boreal.engines.downloads import cached_download
from tests.support.manual import run_page
from tests.support.ports import free_ports
from tests.support.wheels import build_wheel

pytestmark = pytest.mark.timeout(1800)

ROOT = Path(__file__).parent
while not (ROOT / "pyproject.toml").exists():
    ROOT = ROOT.parent
NEWEST_PYTHON = "3.14"
TOOLS = ("sh", "bash", "date", "env", "git", "uname")
INHERITED = ("PIP_", "SSL_CERT_", "BOREAL_PORTS", "BOREAL_CONDA_CHANNEL", "AWS_EC2_METADATA_")
MYSQL_CASE = (
    "tests/smoke/test_engines.py::test_no_commit_is_lost_with_a_zone_and_then_the_writer[mysql]"
)


def run(*command, **options):
    done = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def copy_of_checkout(home):
    """The working tree without ignored files, so that uncommitted changes are tested too."""
    files = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT)
    for name in files.split("\0"):
        if (ROOT / name).is_file():
            (home / "source" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, home / "source" / name)
    return home / "source"


def conda_python():
    prefix = cached_download(f"python-{NEWEST_PYTHON}")
    conda.install([f"python={NEWEST_PYTHON}"], prefix)
    return prefix / "bin" / "python"


def wheel(home):
    built = build_wheel(copy_of_checkout(home), home)
    shutil.rmtree(home / "source")
    return built.as_uri()


def git_url(home):
    source = copy_of_checkout(home)
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost")
    for arguments in (("init",), ("add", "."), ("commit", "--message=test")):
        run(*git, *arguments, cwd=source)
    repository = (source / ".git").rename(home / "boreal.git")  # an extra is installed from it
    shutil.rmtree(source)
    return f"git+{repository.as_uri()}"


def as_ordinary_user(home):
    """Give `home` to an unprivileged account, and return the options to run programs as it."""
    (home / "bin").mkdir()
    for tool in TOOLS:
        (home / "bin" / tool).symlink_to(shutil.which(tool))
    account = Account.unprivileged()
    for path in (home, *home.rglob("*")):
        account.own(path)
    environment = {name: value for name, value in os.environ.items() if name.startswith(INHERITED)}
    environment |= {"HOME": str(home), "PATH": f"{home}/venv/bin:{home}/bin"}
    return {"env": environment, "cwd": home, **account.popen_arguments()}


def install_the_warehouse_as_advised(user):
    advice = "from boreal.extras import install_command; print(install_command('warehouse'))"
    run(*shlex.split(run("python", "-c", advice, **user)), "--no-compile", **user)


@pytest.fixture(scope="module", params=[wheel, pytest.param(git_url, marks=pytest.mark.long)])
def user(request):
    """The options to run programs as a user who has installed Boreal, outside the checkout."""
    with tempfile.TemporaryDirectory(prefix="boreal-wheel-", dir="/var/tmp") as directory:
        home = Path(directory)
        requirement = request.param(home)
        user = as_ordinary_user(home)
        run(conda_python(), "-m", "venv", "venv", **user)
        run("pip", "install", "--no-compile", f"boreal[aws-cli] @ {requirement}", **user)
        yield user


def test_an_installed_boreal_has_its_extensions_and_runs_the_tutorial(user):
    writer, reader = free_ports(2)
    up = ("up", "--postgres=bundled", f"--port={writer}", f"--reader-port={reader}")
    try:
        assert "downloading postgresql" in run("boreal", *up, **user)
        query = (
            "create extension pgcrypto; create extension vector; "
            "select length(digest('x', 'sha256')), '[1,2]'::vector <-> '[1,4]', "
            "current_setting('rds.force_ssl') is not null"  # defined by Boreal's extension
        )
        assert "32|2|t" in run("boreal", "psql", "--", "-At", "-c", query, **user)
        run_page("tutorial.md", **user)
        create = ("boreal", "integration", "create")
        refused = subprocess.run(create, capture_output=True, text=True, check=False, **user)
        assert refused.returncode == 2
        assert "install them with: " in refused.stderr
    finally:
        run("boreal", "down", **user)
    assert list(user["cwd"].glob(".cache/boreal/postgresql-16*/bin/postgres"))


@pytest.fixture(scope="module")
def home(user):
    """The user's directory, with a copy of the tests and with what they need installed."""
    home = user["cwd"]
    tools = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "boto3")
    run("pip", "install", "--no-compile", *tools, **user)
    shutil.copytree(ROOT / "tests", home / "tests", ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("README.md", "pyproject.toml"):
        shutil.copy(ROOT / name, home)
    return home


def run_tests(home, selection):
    """Run them on the installation, as the account of this test, whose cache has the engines."""
    variables = {name: x for name, x in os.environ.items() if not name.startswith("PYTEST_")}
    return run(home / "venv/bin/python", "-m", "pytest", selection, cwd=home, env=variables)


@pytest.mark.long  # in short, on the checkout's build: tests/smoke/test_engines.py
def test_mysql_loses_no_commit_on_the_installation(home):
    assert "1 passed" in run_tests(home, MYSQL_CASE)


@pytest.mark.long
def test_the_smoke_suite_passes_with_the_warehouse_installed_as_advised(user, home):
    install_the_warehouse_as_advised(user)
    assert " passed" in run_tests(home, "tests/smoke")
