"""Runs the commands of a page of the manual, and compares their output with the page's."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
_BLOCK = re.compile(r"^```console\n(.*?)^```", re.DOTALL | re.MULTILINE)
_STEP = re.compile(r"^\$ (.*\n(?:  .*\n)*)((?:[^$\n].*\n)*)", re.MULTILINE)
"""A command goes on in indented lines. The lines after it are its output."""
_MARK = "--- next command ---"


def run_page(name, **options):
    """In one shell, with the options of `subprocess.run`. `...` stands for any text in a line."""
    steps = _STEP.findall("".join(_BLOCK.findall((DOCS / name).read_text())))
    script = "".join(f"{command}echo '{_MARK}'\n" for command, _ in steps)
    done = subprocess.run(
        ["bash", "-e", "-c", script],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        **options,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    for (command, shown), printed in zip(steps, done.stdout.split(f"{_MARK}\n"), strict=False):
        pattern = ".*".join(map(re.escape, shown.split("...")))
        assert not shown or re.fullmatch(pattern, printed), f"{command} printed:\n{printed}"
