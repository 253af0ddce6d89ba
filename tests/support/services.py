"""External programs that some tests need: skip where they are missing, but fail in CI."""

import os
import shutil

import pytest

REQUIRE_VARIABLE = "BOREAL_REQUIRE_SERVICES"


def unavailable(reason):
    """Skip the current test, or fail it if BOREAL_REQUIRE_SERVICES=1."""
    __tracebackhide__ = True
    if os.environ.get(REQUIRE_VARIABLE) == "1":
        pytest.fail(f"{reason} ({REQUIRE_VARIABLE}=1)", pytrace=False)
    pytest.skip(reason)


def require(*programs):
    """Call from a test or fixture that needs these programs on PATH."""
    __tracebackhide__ = True
    if missing := [program for program in programs if not shutil.which(program)]:
        unavailable(f"not on PATH: {', '.join(missing)}; see docs/development.md")
