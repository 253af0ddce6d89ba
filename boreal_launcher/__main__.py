"""`python -m boreal_launcher MODULE ARGUMENT...`: `python -m` for one of Boreal's modules."""

import runpy
import sys

from boreal_launcher import prefer_packages

if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit("usage: python -m boreal_launcher MODULE [ARGUMENT]...")
    prefer_packages()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
