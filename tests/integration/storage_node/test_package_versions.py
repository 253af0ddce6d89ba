"""Goal: C finds and can use LMDB and LZ4 in the lowest and the highest allowed package versions.

Method: uv installs the two packages' wheels into a directory of their own. With that directory
first on the path, another pytest runs a few tests that only pass if C writes and reads the pages.
"""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.wheels import uv

ROOT = Path(__file__).parents[3]
PACKAGES = ("lmdb", "lz4")
HERE = "tests/integration/storage_node"
TESTS = (
    f"{HERE}/test_native_reader.py::test_the_snapshot_follows_an_index_that_grows_and_shrinks",
    f"{HERE}/test_read_thread.py::test_the_metric_counts_each_read_once_by_what_served_it[unix]",
    "tests/unit/storage_node/test_image_store.py::test_pages_take_little_more_than_their_entropy",
)
PYTEST = """
import sys, lmdb, lz4, pytest
print("lmdb", lmdb.__version__, "lz4", lz4.__version__)
assert all(package.__file__.startswith(sys.argv[1]) for package in (lmdb, lz4))
sys.exit(pytest.main(sys.argv[2:]))
"""


@pytest.mark.parametrize("resolution", ["lowest-direct", "highest"])
def test_c_reads_pages_with_the_packages_at_the_ends_of_their_ranges(tmp_path, resolution):
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    allowed = [each for each in dependencies if re.match(r"[\w.-]+", each)[0] in PACKAGES]
    target = tmp_path / "packages"
    # On a newer Python, the lowest version is the first one that has a wheel for it.
    options = (f"--python={sys.executable}", f"--resolution={resolution}", "--only-binary=:all:")
    uv("pip", "install", f"--target={target}", *options, *allowed)
    arguments = ("-qx", "-pno:cacheprovider", f"--basetemp={tmp_path / 'tests'}", *TESTS)
    subprocess.run(
        [sys.executable, "-c", PYTEST, target, *arguments],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(target)},
        check=True,
    )
