"""Goal: `boreal up` refuses a kernel, an account or a server that cannot work, before any start.

Method: the command in a process that has a seccomp filter, or a user id without an account.
"""

import subprocess
import sys

import pytest

from tests.support.engine_builds import fake_build
from tests.support.services import needs_root
from tests.support.waiting import TIMEOUT_S

WITHOUT_PIDFD_OPEN = """
import ctypes, errno, struct
LOAD, JUMP_IF_EQUAL, RETURN, FAIL, ALLOW = 0x20, 0x15, 0x06, 0x50000, 0x7FFF0000
PIDFD_OPEN, NO_NEW_PRIVS, SET_SECCOMP, FILTER = 434, 38, 22, 2
rules = [(LOAD, 0, 0, 0), (JUMP_IF_EQUAL, 0, 1, PIDFD_OPEN)]
rules += [(RETURN, 0, 0, FAIL | errno.ENOSYS), (RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
prctl = ctypes.CDLL(None).prctl
assert prctl(NO_NEW_PRIVS, 1, 0, 0, 0) == 0
assert prctl(SET_SECCOMP, FILTER, struct.pack("HP", len(rules), ctypes.addressof(code))) == 0
"""
# Imports come first, because that user may be unable to read the checkout.
WITHOUT_ACCOUNT = """
import os, boreal_cli.main, boreal_cli.init_scripts, boreal_cli.summary
import boreal.operations.lifecycle, boreal_cli.verbs.fleet
os.environ.pop("HOME", None)
os.setuid(54321)
boreal.local.cluster.default_data_dir()  # each command does, for its help
"""


@pytest.mark.parametrize(
    ("preparation", "refusal"),
    [
        pytest.param(WITHOUT_PIDFD_OPEN, "Boreal needs Linux 5.3", id="kernel"),
        pytest.param(WITHOUT_ACCOUNT, "54321 has no account", marks=needs_root, id="account"),
        pytest.param("", "The oldest version that has them is 16.5", id="only-the-server"),
    ],
)
def test_up_names_the_minimum_and_leaves_nothing(directory, tmp_path, preparation, refusal):
    program = f"{preparation}\nfrom boreal_cli.main import main\nmain()"
    old = fake_build(tmp_path, "16.4")
    done = subprocess.run(
        [sys.executable, "-c", program, "up", f"--data-dir={directory}", f"--postgres={old}"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode != 0
    (line,) = done.stderr.splitlines()
    assert refusal in line
    assert list(directory.iterdir()) == []
