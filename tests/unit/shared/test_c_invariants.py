"""Goal: a violated invariant of the C code stops the process, with its name, before any write.

Method: a child process calls the installed libraries, first correctly and then with a caller's bug
(tests/support/c_invariants.py). That damaged input stops nothing is left to each library's fuzzing.
"""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import c_invariants
from tests.support.waiting import TIMEOUT_S

ROOT = Path(__file__).parents[3]


def files_in(directory):
    paths = filter(Path.is_file, directory.rglob("*"))
    return {path.relative_to(directory): path.read_bytes() for path in paths}


@pytest.mark.parametrize("name", c_invariants.CASES)
def test_a_violation_aborts_before_the_write(tmp_path, name):
    command = [sys.executable, "-m", c_invariants.__name__, name, tmp_path]
    child = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert child.returncode == -signal.SIGABRT, child.stderr
    place = re.search(rf"boreal: (.+):\d+: invariant violated: {name} \(", child.stderr)
    assert place, child.stderr
    assert name in (ROOT / place[1]).read_text()
    before = files_in(tmp_path / "before")
    assert before
    assert files_in(tmp_path / "stored") == before
