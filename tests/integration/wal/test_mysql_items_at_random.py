"""Goal: no record of a MySQL volume makes the C code leave its buffers or disagree with itself.

Method: the records of a random history, damaged with a seed, under AddressSanitizer and UBSan.
"""

import pytest

from tests.support.sanitized import run_sanitized


@pytest.mark.parametrize(
    ("seed", "rounds"), [(1, 400), pytest.param(2, 15_000, marks=pytest.mark.long)]
)
def test_damaged_records(seed, rounds):
    run_sanitized(
        "boreal_innodb",
        f"from tests.support.storage_node.mysql_fuzzing import fuzz\n"
        f"fuzz(library, {seed}, {rounds})",
    )
