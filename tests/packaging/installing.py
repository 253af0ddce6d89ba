"""Builds Boreal as a user would get it, and runs programs as an ordinary user."""

import os
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from boreal.engines.downloads import cached_download
from boreal.installation import conda
from boreal.system.accounts import Account

ROOT = Path(__file__).parents[2]
TOOLS = ("sh", "bash", "basename", "date", "dirname", "env", "git", "realpath", "sed", "uname")
INHERITED = ("PIP_", "SSL_CERT_", "BOREAL_PORTS", "BOREAL_CONDA_CHANNEL", "AWS_EC2_METADATA_")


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


@cache  # root rewrites some of its bytecode, which a second call would take for damage
def conda_python(version):
    prefix = cached_download(f"python-{version}")
    conda.install([f"python={version}"], prefix)
    return prefix / "bin" / "python"


@contextmanager
def scratch_directory():
    """Unlike `tmp_path`, it can be opened to another account."""
    with tempfile.TemporaryDirectory(prefix="boreal-wheel-", dir="/var/tmp") as directory:
        yield Path(directory)


def give_away(directory):
    """Make the unprivileged account the owner of a directory and of all in it."""
    for path in (directory, *directory.rglob("*")):
        Account.unprivileged().own(path)


def as_ordinary_user(home):
    """Give `home` to an unprivileged account, and return the options to run programs as it."""
    (home / "bin").mkdir()
    for tool in TOOLS:
        (home / "bin" / tool).symlink_to(shutil.which(tool))
    give_away(home)
    environment = {name: value for name, value in os.environ.items() if name.startswith(INHERITED)}
    environment |= {"HOME": str(home), "PATH": f"{home}/venv/bin:{home}/bin"}
    return {"env": environment, "cwd": home, **Account.unprivileged().popen_arguments()}


def run_own_tests(home, selection):
    """Run Boreal's tests on the installation, as this account, whose cache has the engines."""
    ignored = shutil.ignore_patterns("__pycache__")
    shutil.copytree(ROOT / "tests", home / "tests", ignore=ignored, dirs_exist_ok=True)
    for name in ("README.md", "pyproject.toml"):
        shutil.copy(ROOT / name, home)
    variables = {name: x for name, x in os.environ.items() if not name.startswith("PYTEST_")}
    return run(home / "venv/bin/python", "-m", "pytest", selection, cwd=home, env=variables)
