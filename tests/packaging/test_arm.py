"""Goal: every C library compiles for 64-bit Arm. Nothing of it runs."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_the_libraries_cross_compile():
    script = Path(__file__).parents[2] / "build_support" / "cross_compile.py"
    assert subprocess.call([sys.executable, script, "--compile-only"]) == 0
