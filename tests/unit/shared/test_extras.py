"""Goal: the advice for a missing extra never names PyPI's `boreal`, which is another project, and
commands wait for extras that `make up` is installing.

Method: the records that installers write (PEP 610), and this installation's own; real processes
and a held lock.
"""

import fcntl
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from boreal.installation.extras import install_command, requirement

_GIT = {"vcs": "git", "commit_id": "abc123"}


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        ({"url": "file:///my%20code", "dir_info": {"editable": True}}, "--editable /my code[x]"),
        ({"url": "file:///code", "dir_info": {}}, "/code[x]"),
        ({"url": "file:///b.whl", "archive_info": {}}, "/b.whl[x]"),
        ({"url": "https://h/b.whl", "archive_info": {}}, "boreal[x] @ https://h/b.whl"),
        ({"url": "file:///code", "vcs_info": _GIT}, "boreal[x] @ git+file:///code@abc123"),
        ({}, "PATH/OF/THE/WHEEL[x]"),
    ],
)
def test_the_requirement_names_the_origin(origin, expected):
    assert " ".join(requirement(origin, "x")) == expected


def test_this_checkouts_command():
    *_, editable, wanted = shlex.split(install_command("console"))
    assert (editable, wanted) == ("--editable", f"{Path(__file__).parents[3]}[console]")


_WAIT = (
    "import pathlib, sys; from boreal.installation.extras import wait_for_installation; "
    "wait_for_installation(pathlib.Path(sys.argv[1])); "
    "sys.exit(not pathlib.Path(sys.argv[1], '.installed-extras').exists())"
)


@pytest.mark.parametrize("succeeds", [True, False])
@pytest.mark.parametrize("program", ["boreal", "aws"])
def test_a_command_waits_for_the_installation(tmp_path, program, succeeds):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/python").symlink_to(shutil.which("true"))
    aws = shutil.copy(Path(__file__).parents[3] / "build_support/aws.sh", tmp_path / "bin/aws")
    command = [aws] if program == "aws" else [sys.executable, "-c", _WAIT, tmp_path]
    with (tmp_path / ".installing-extras").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
            said = waiting.stderr.readline()
            if succeeds:
                (tmp_path / ".installed-extras").touch()
            fcntl.flock(lock, fcntl.LOCK_UN)
            waiting.communicate()
    assert said.startswith("waiting for make")
    assert waiting.returncode == (0 if succeeds else 1)
