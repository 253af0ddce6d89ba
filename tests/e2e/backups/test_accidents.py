"""Goal: a backup survives a fleet that is put back to an earlier state, and an unmounted archive.

Method: a fleet of its own, whose directory is copied while it is down and later put back. The test
follows the advice in the errors.
"""

from __future__ import annotations

import re
import shutil
import subprocess

import pytest

from tests.e2e.backups.helpers import archive_directory, await_restorable, cluster_of
from tests.e2e.local import local_cluster
from tests.support.waiting import until


@pytest.mark.long
@pytest.mark.expects("restart")
def test_a_reverted_fleet_is_refused_and_both_histories_can_be_restored():
    def error_with(text):
        until(lambda: text in fleet.entry().state.backup.error, f"the error {text!r}")
        return fleet.entry().state.backup.error

    with archive_directory() as outside:
        archive, unmounted, copy = (outside / name for name in ("archive", "unmounted", "copy"))
        with local_cluster("--readers=0", f"--archive={archive}", "--archive-timeout=1s") as fleet:
            fleet.query("create table t (who text)")
            await_restorable(fleet)
            fleet.boreal("down")
            subprocess.run(["cp", "-a", fleet.directory, copy], check=True)
            fleet.up()
            fleet.query("insert into t values ('abandoned')")
            await_restorable(fleet)
            fleet.boreal("down")
            shutil.rmtree(fleet.directory)
            subprocess.run(["mv", copy, fleet.directory], check=True)

            # The WAL passes the archive's end, under the same epochs, before they are compared.
            archive.rename(unmounted)
            archive.mkdir()
            fleet.up()
            fleet.query("insert into t select 'present' from generate_series(1, 20000)")
            error_with("mount its disk")
            assert not list(archive.iterdir())
            unmounted.rename(archive)
            advised = re.search(r"`boreal up --archive ([^ `]+)", error_with("another history"))[1]

            fleet.boreal("up", f"--archive={advised}")
            await_restorable(fleet)
            for who, url in (("abandoned", archive), ("present", advised)):
                fleet.boreal("backups", "verify", f"--archive={url}")
                fleet.boreal("restore", who, f"--archive={url}", "--from=main", "--retention=0")
                assert cluster_of(fleet, who).query("select distinct who from t") == [(who,)]
