"""External programs that some tests need: skip where they are missing, but fail in CI."""

import os
import shutil

import pytest

REQUIRE_VARIABLE = "BOREAL_REQUIRE_SERVICES"
_REQUIRED = os.environ.get(REQUIRE_VARIABLE) == "1"


def unavailable(reason):
    """Skip the current test, or fail it if BOREAL_REQUIRE_SERVICES=1."""
    __tracebackhide__ = True
    if _REQUIRED:
        pytest.fail(f"{reason} ({REQUIRE_VARIABLE}=1)", pytrace=False)
    pytest.skip(reason)


def needs(*programs):
    """`require` as a mark. In CI the test runs, and fails when it starts the missing program."""
    missing = not all(map(shutil.which, programs))
    return pytest.mark.skipif(missing and not _REQUIRED, reason=f"needs {', '.join(programs)}")


def require(*programs):
    """Call from a test or fixture that needs these programs on PATH."""
    __tracebackhide__ = True
    if missing := [program for program in programs if not shutil.which(program)]:
        unavailable(f"not on PATH: {', '.join(missing)}; see docs/development.md")
