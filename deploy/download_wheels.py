"""Fills a directory with the wheels that the image's build needs, for `make wheels`.

These are only the dependencies: the image builds Boreal itself, for its own C library.
"""

import subprocess
import sys
import tomllib
from pathlib import Path

_EXTRAS = ("container", "aws-cli", "compiler", "console", "warehouse")


def main(directory: Path) -> int:
    """Replace the directory's wheels, and return pip's exit code."""
    if sys.version_info[:2] != (3, 14):
        sys.exit("Python 3.14 is needed: it is the image's")
    file = tomllib.loads(Path("pyproject.toml").read_text())
    needed = ["cmake", "ninja", *file["build-system"]["requires"], *file["project"]["dependencies"]]
    for extra in _EXTRAS:  # the upgrade test runs this in a release that has fewer
        needed += file["project"]["optional-dependencies"].get(extra, [])
    for wheel in directory.glob("*.whl"):
        wheel.unlink()
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "wheel"]
    return subprocess.call(
        [*pip, f"--wheel-dir={directory}", "--constraint=constraints.txt", *needed]
    )


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
