"""Goal: the program of `boreal exec --throwaway` gets a signal that comes just after its start.

Method: the program sends it to its parent. On one CPU it usually does so before the parent goes on.
"""

import subprocess
import sys

from tests.support.waiting import TIMEOUT_S

_PARENT = """
import os, sys
from boreal_cli.throwaway import run_to_end
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
sys.exit(run_to_end(["sh", "-c", sys.argv[1]], os.environ))
"""
_PROGRAM = "trap 'exit 7' TERM; kill $PPID; while :; do sleep 0.05; done"


def test_a_signal_at_the_programs_start_is_passed_on():
    command = [sys.executable, "-c", _PARENT, _PROGRAM]
    codes = [subprocess.run(command, timeout=TIMEOUT_S, check=False).returncode for _ in range(4)]
    assert codes == [7] * 4
