"""The C compiler, for tests that build a library of their own. Boreal itself never compiles."""

import shutil
import sys


def compiler():
    """The system's compiler, else the `ziglang` package that `make setup` installs in its place."""
    found = next(filter(None, map(shutil.which, ("cc", "gcc", "clang"))), None)
    return [found] if found else [sys.executable, "-m", "ziglang", "cc"]
