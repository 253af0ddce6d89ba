"""InnoDB's redo in C gives the pages that MySQL writes, and no input makes it leave its buffers.

A stock server runs the wide workload and archives its redo. Each version of a page that it flushed
must follow, byte for byte, from the version before and the redo in between; only index builds,
which InnoDB does not log, are exempt. Then the same records and pages are damaged at random, with a
seed. Both run under AddressSanitizer and UBSan.
"""

import pickle

import pytest

from tests.support.mysql_workload import PHASES, USER_PHASES
from tests.support.redo.innodb_capture import capture
from tests.support.sanitized import run_sanitized


def check(tmp_path, captured, seed, rounds):
    path = str(tmp_path / "capture")
    (tmp_path / "capture").write_bytes(pickle.dumps(captured))
    run_sanitized(
        "boreal_innodb",
        "from tests.support.redo import innodb_checks as checks\n"
        f"checks.check(library, {path!r}, {seed}, {rounds})",
    )


def test_redo_gives_every_page_and_damage_breaks_nothing(tmp_path):
    rounds = [
        [phase for phase in USER_PHASES[:-1] if phase.logged is kind] for kind in (True, False)
    ]
    check(tmp_path, capture(rounds, seed=1, scale=1), seed=1, rounds=5_000)


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3])
def test_a_larger_workload_phase_by_phase_and_more_damage(tmp_path, seed):
    captured = capture([[phase] for phase in PHASES], seed=seed, scale=5)
    check(tmp_path, captured, seed, rounds=100_000)
