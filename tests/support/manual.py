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


def readme_tour():
    """The commands of the README's second console block, as a script."""
    block = _BLOCK.findall((DOCS.parent / "README.md").read_text())[1]
    return "\n".join(line.removeprefix("$ ") for line in block.splitlines())


def run_page(name, *, varying=None, **options):
    """Run the commands in one shell, with the options of `subprocess.run`.

    In the page's output, `...` stands for any text in a line. `varying` is a pattern for values
    that differ between runs, such as LSNs: each stands for any other value that matches it.
    """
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
        expected, actual = (
            re.sub(varying, "#", text) if varying else text for text in (shown, printed)
        )
        pattern = ".*".join(map(re.escape, expected.split("...")))
        assert not shown or re.fullmatch(pattern, actual), f"{command} printed:\n{printed}"
