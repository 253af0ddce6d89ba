"""What some tests need of a machine. tests/suites.py fails on a skip that is not made here.

A missing program skips its tests, except in CI, where it fails them.
"""

import os
import shutil

import pytest

REQUIRE_VARIABLE = "BOREAL_REQUIRE_SERVICES"
DECLARED_SKIP = "not on this machine: "
_REQUIRED = os.environ.get(REQUIRE_VARIABLE) == "1"


def unavailable(reason):
    """Skip the current test, or fail it if BOREAL_REQUIRE_SERVICES=1."""
    __tracebackhide__ = True
    if _REQUIRED:
        pytest.fail(f"{reason} ({REQUIRE_VARIABLE}=1)", pytrace=False)
    pytest.skip(DECLARED_SKIP + reason)


def only_if(condition, reason):
    """A mark that skips the test unless `condition` holds, also in CI."""
    return pytest.mark.skipif(not condition, reason=DECLARED_SKIP + reason)


needs_root = only_if(os.geteuid() == 0, "needs root")


def needs(*programs):
    """`require` as a mark. In CI the test runs, and fails when it starts the missing program."""
    missing = not all(map(shutil.which, programs))
    return only_if(_REQUIRED or not missing, f"needs {', '.join(programs)}")


def require(*programs):
    """Call from a test or fixture that needs these programs on PATH."""
    __tracebackhide__ = True
    if missing := [program for program in programs if not shutil.which(program)]:
        unavailable(f"not on PATH: {', '.join(missing)}; see tests/README.md")
