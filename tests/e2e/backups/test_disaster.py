"""Goal: after the loss of every process and the whole data directory, the archive restores each
time in its window exactly, and the latest state has every commit up to 60 s before the loss.

Method: ledger clients write without a break while the store is slow and then down, the writer is
killed, and the cluster is backtracked. Then all is killed and deleted, and a new fleet restores.
A state is exact if it has every row acknowledged before its time, and none sent after it or undone
by the backtrack. One disaster, of an encrypted fleet with its archive on S3, serves all tests but
the first, in their order. That has both engines, either store, the default archive timeout, and
ten random times.
"""

from __future__ import annotations

import json
import random
import shutil
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.client.backups import restore_spec
from boreal.local.processes import LocalProcesses
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.replicator_pb2 import Backup
from boreal_cli.backups.archives import access_to
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.backups.helpers import (
    await_restorable,
    backups_named,
    begin_restore,
    cluster_of,
    refused,
    run_command,
    state_of,
    time_text,
    windows,
    with_password,
)
from tests.e2e.backups.stores import directory_store, s3_store
from tests.e2e.clones import created
from tests.e2e.local import LocalCluster, fleet_directory, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.roles import ask_control
from tests.support.incidents import fleet_logs
from tests.support.ports import narrow_range
from tests.support.seeds import sample
from tests.support.waiting import until

ENGINES = {
    "postgres": (LocalCluster, "--postgres=bundled"),
    "mysql": (MysqlCluster, "--engine=mysql"),
}
STORES = {"directory": directory_store, "s3": s3_store}
RECOVERY_POINT_S = 60
COMMITS = 20
"""Of each client, between two events."""

_UNIX_OFFSET_S = time.time() - time.monotonic()
_CLOCK_ERROR_S = 0.001


def unix_us(monotonic_s):
    return round((monotonic_s + _UNIX_OFFSET_S) * 1e6)


@dataclass
class Run:
    """What happened, on time.monotonic."""

    ledger: LedgerRun
    began_s: float = 0
    failover_s: float = 0
    backtrack_target_s: float = 0
    backtrack_began_s: float = 0
    backtrack_ended_s: float = 0
    archived_s: float = 0
    """The last end of the window that the fleet reported."""
    lost_s: float = 0

    def required(self, at_s):
        rows = self.ledger.rows
        if at_s < self.backtrack_began_s:
            return rows(acked_before_s=at_s - _CLOCK_ERROR_S)
        kept = rows(acked_before_s=self.backtrack_target_s - _CLOCK_ERROR_S)
        return kept | rows(
            acked_before_s=at_s - _CLOCK_ERROR_S, sent_after_s=self.backtrack_ended_s
        )

    def forbidden(self, at_s):
        later = self.ledger.rows(sent_after_s=at_s + _CLOCK_ERROR_S)
        if at_s < self.backtrack_began_s:
            return later
        return later | self.ledger.rows(
            sent_after_s=self.backtrack_target_s + _CLOCK_ERROR_S,
            acked_before_s=self.backtrack_began_s,
        )

    def random_times(self, count, chance):
        """Times of commits: before the failover, before the backtrack and after it, in turn."""
        spans = (
            (self.began_s, self.failover_s),
            (self.failover_s, self.backtrack_began_s),
            (self.backtrack_ended_s, self.archived_s),
        )
        ends = [op.ended_s + 2 * _CLOCK_ERROR_S for op in self.ledger.commits]
        within = [[at_s for at_s in ends if first < at_s < last] for first, last in spans]
        return [chance.choice(within[number % len(spans)]) for number in range(count)]


def survive_store_faults(fleet, ledger, store, *, until_error):
    with store.slow():
        ledger.progress(COMMITS)
        await_restorable(fleet)
    with store.down():
        if until_error:  # on S3 that takes a request's whole timeout
            until(lambda: fleet.entry().state.backup.error, "the backup to report its error")
        ledger.progress(COMMITS)
    await_restorable(fleet)
    assert len(windows(fleet)) == 1, "the nodes kept the WAL, so there is no gap"


def fail_over_and_backtrack(fleet, run):
    writer, run.failover_s = fleet.writer_name(), time.monotonic()
    fleet.boreal("kill", writer)
    run.ledger.progress(COMMITS)
    run.backtrack_target_s = time.monotonic()
    run.ledger.progress(COMMITS)
    run.backtrack_began_s = time.monotonic()
    fleet.boreal("backtrack", "--to", time_text(unix_us(run.backtrack_target_s)))
    run.backtrack_ended_s = time.monotonic()
    run.ledger.progress(COMMITS)


def destroy(fleet):
    """Kill every process of the fleet at once, and delete its files."""
    recorded = (json.loads(file.read_text()) for file in fleet.directory.glob("run/*.json"))
    processes = set()
    for record in recorded:
        with suppress(psutil.NoSuchProcess):
            process = psutil.Process(record["pid"])
            processes |= {process, *process.children(recursive=True)}
    for signal in (psutil.Process.suspend, psutil.Process.kill):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                signal(process)
    psutil.wait_procs(processes)
    fleet_logs.open_new()
    shutil.rmtree(fleet.directory)
    fleet.directory.mkdir()


def lose_fleet(fleet, store, *, outlast_s=0, until_error=False):
    run = Run(LedgerRun(fleet.dsn, clients=2, timeout_s=20))
    await_restorable(fleet)
    with run.ledger:
        run.began_s = time.monotonic()
        survive_store_faults(fleet, run.ledger, store, until_error=until_error)
        fail_over_and_backtrack(fleet, run)
        run.archived_s = time.monotonic()
        await_restorable(fleet, unix_us(run.archived_s))
        while time.monotonic() < run.archived_s + outlast_s:
            run.ledger.progress(COMMITS)
        run.lost_s = time.monotonic()
        destroy(fleet)
    return run


def check_restores(fleet, run, *access, times, latest_s):
    """`access` are the options that open the archive."""

    def restored_rows(*target):
        with created(fleet, "again", *access, "--from=main", *target, verb="restore") as again:
            return set(again.query("select client, number from lab_ledger"))

    latest = restored_rows()
    assert run.required(latest_s) - latest == set()
    assert run.forbidden(run.lost_s + RECOVERY_POINT_S) & latest == set()
    newest_s = max(op.ended_s for op in run.ledger.commits if op.steps[0][1:3] in latest)
    print(f"the last restored commit is {run.lost_s - newest_s:.1f} s before the loss")
    for at_s in run.random_times(times, random.Random(1)):
        rows = restored_rows(f"--to={time_text(unix_us(at_s))}")
        assert run.required(at_s) - rows == set()
        assert run.forbidden(at_s) & rows == set()
    fleet.boreal("backups", "verify", *access)


@contextmanager
def opened_store(kind):
    """A new store, with its credentials in the environment."""
    with STORES[kind]() as opened, pytest.MonkeyPatch.context() as patch:
        for name, value in opened.environment.items():
            patch.setenv(name, value)
        yield opened


@pytest.mark.long
@pytest.mark.parametrize(
    ("engine", "store_kind"),
    [(engine, kind) for engine in ENGINES for kind in sample(engine, list(STORES))],
)
def test_at_most_a_minute_is_lost_and_ten_times_restore_exactly(engine, store_kind):
    kind, flag = ENGINES[engine]
    with opened_store(store_kind) as store:
        archive = f"--archive={store.url}"
        with local_cluster(flag, "--readers=1", archive, kind=kind) as fleet:
            run = lose_fleet(fleet, store, outlast_s=1.25 * RECOVERY_POINT_S, until_error=True)
        with local_cluster(flag, "--readers=0", kind=kind) as fleet:
            check_restores(fleet, run, archive, times=10, latest_s=run.lost_s - RECOVERY_POINT_S)


@dataclass(frozen=True)
class LostFleet:
    """What is left of a fleet: its archive with the snapshot `kept`, and a copy of its key."""

    url: str
    key_file: Path
    fingerprint: str
    master_password: str
    spec: ClusterSpec
    run: Run

    @property
    def access(self):
        return f"--archive={self.url}", f"--master-key={self.key_file}"


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    key_file = tmp_path_factory.mktemp("key") / "key"
    with opened_store("s3") as store:
        with local_cluster("--postgres=bundled", "--readers=1", "--encrypt") as fleet:
            assert "no backups" in fleet.boreal("backups")
            assert "replicator" not in LocalProcesses(fleet.directory).names()
            fleet.up(f"--archive={store.url}", "--archive-timeout=1s")
            await_restorable(fleet)
            fleet.query("create table words as select 'zebrafinch' as word")
            assert "is in the archive" in fleet.boreal("snapshot", "kept")
            fingerprint = backups_named(fleet, "kept")[0]["master_key"]
            assert f"fingerprint {fingerprint}" in fleet.boreal("backups")
            shutil.copy(fleet.config.fleet.master_key_file, key_file)
            password, spec = fleet.config.fleet.master_password, fleet.entry().spec
            run = lose_fleet(fleet, store)
        yield LostFleet(store.url, key_file, fingerprint, password, spec, run)


@pytest.fixture(scope="module")
def new_fleet(lost):
    """The fleet that a restore of the snapshot, as `back`, starts in an empty directory."""
    with fleet_directory() as directory:
        fleet = LocalCluster(directory)
        told = fleet.boreal(
            "restore", "back", *lost.access, "--snapshot=kept", f"--port={fleet.port}"
        )
        assert "back is not backed up" in told
        fleet.port = fleet.config.postgres_port  # of the first cluster, for `up`
        yield fleet


def test_no_fleet_is_started_without_the_key(lost):
    restore = ("restore", "back", f"--archive={lost.url}", "--snapshot=kept")
    with fleet_directory() as directory:
        assert lost.fingerprint in refused(LocalCluster(directory), *restore)
        assert not any(directory.iterdir())


@pytest.mark.long
def test_the_new_fleet_leaves_the_port_to_the_restored_cluster(lost, monkeypatch):
    """The range is so narrow that the fleet's own processes take most of its ports."""
    port = narrow_range(monkeypatch, 56)
    with fleet_directory() as directory:
        fleet = LocalCluster(directory)
        fleet.boreal("restore", "back", *lost.access, "--snapshot=kept", f"--port={port}")
        back = cluster_of(fleet, "back")
        assert back.config.postgres_port == port
        assert back.query("table words") == [("zebrafinch",)]


def test_a_snapshot_is_restored_under_the_new_fleets_key(lost, new_fleet):
    back = cluster_of(new_fleet, "back")
    assert back.query("table words") == [("zebrafinch",)]
    assert back.entry().spec.encrypted
    wal = list(new_fleet.directory.glob(f"sn-1/volumes/{back.entry().state.volume_id}/log/*"))
    assert wal
    for path in wal[0].parents[1].rglob("*"):
        with suppress(FileNotFoundError):  # a running node deletes files
            assert not path.is_file() or b"zebrafinch" not in path.read_bytes(), path
    assert new_fleet.config.fleet.master_key_file.read_text() != lost.key_file.read_text()


def test_the_lost_fleets_password_is_replaced_and_a_later_one_is_not(lost, new_fleet):
    back, ours = cluster_of(new_fleet, "back"), new_fleet.config.fleet.master_password
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        back.connect(password=lost.master_password)

    back.query("alter role boreal password 'chosen-later'")
    back.boreal("kill", back.writer_name())
    back.query(
        f"alter role boreal password '{ours}'", with_password(back.dsn, ours, "chosen-later")
    )


def test_a_new_fleet_restores_what_a_lost_one_archived(lost, new_fleet):
    check_restores(new_fleet, lost.run, *lost.access, times=2, latest_s=lost.run.archived_s)


def test_the_replicator_refuses_a_restore_without_the_key(lost, new_fleet):
    access = access_to(lost.url, None)
    ask_control(new_fleet, lambda control: control.backups.grant_access("locked", access))
    spec = restore_spec(Backup(spec=lost.spec, master_key="?"), "locked", url=lost.url)
    spec.origin.archive.needs_grant = True
    new_fleet.catalog(lambda catalog: catalog.create(spec))
    until(lambda: state_of(new_fleet, "locked").restore.failed, "the restore to fail")
    assert "is encrypted under the master key" in state_of(new_fleet, "locked").restore.error


@pytest.mark.long
def test_another_fleets_password_is_replaced_once(fleet, archive, new_fleet):
    """Also in a clone that is made before the restored cluster has had a writer."""
    fleet.query("create role keeps login password 'its-own-password'")
    fleet.query("create table moved as select 1 as n")
    await_restorable(fleet)
    theirs, ours = fleet.config.fleet.master_password, new_fleet.config.fleet.master_password
    begin_restore(new_fleet, Backup(spec=fleet.entry().spec), "unserved", archive.as_uri())
    until(lambda: state_of(new_fleet, "unserved").volume_id, "the restore")
    new_fleet.boreal("clone", "early", "--from=unserved")
    early = cluster_of(new_fleet, "early")
    early.connect().close()
    assert early.query("table moved") == [(1,)]
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        early.connect(with_password(early.dsn, ours, theirs))
    early.connect(user="keeps", password="its-own-password").close()

    early.query("alter role boreal password 'chosen-later'")
    early.boreal("kill", early.writer_name())
    assert early.query("select 1", with_password(early.dsn, ours, "chosen-later")) == [(1,)]


@pytest.mark.long
@pytest.mark.expects("restart")
def test_the_new_fleet_is_backed_up_and_its_replicator_keeps_its_credentials(new_fleet, tmp_path):
    fleet, secret = new_fleet, "BOREAL_ARCHIVE_SECRET_ACCESS_KEY"
    processes = LocalProcesses(fleet.directory)
    fleet.up("--archive-timeout=1s")
    assert "does not survive" in fleet.boreal("backups", "retention", "1")
    await_restorable(fleet)
    assert "replicator" in (fleet.directory / "prometheus-targets.json").read_text()
    assert "are deleted too" in refused(fleet, "delete")

    (tmp_path / "file").touch()
    done = run_command(
        fleet, "up", "--archive", tmp_path / "file" / "archive", **{secret: "s3cr3t"}
    )
    assert (done.returncode, "cannot be written" in done.stdout) == (0, True), done.stdout
    fleet.query("create table served (n int)")
    until(lambda: fleet.status()["backup"]["error"], "the status to show the failure")
    assert "not in the archive yet" in refused(fleet, "snapshot", "kept", code=1)

    killed = processes.kill("replicator")
    until(lambda: processes.status("replicator").pid not in {None, killed}, "its restart")
    until(
        lambda: psutil.Process(fleet.pid("replicator")).environ().get(secret) == "s3cr3t",
        "its credentials",
    )
    (tmp_path / "file").unlink()
    await_restorable(fleet)
    assert fleet.entry().spec.backup_retention_days == 1


@pytest.mark.expects("restart")
def test_down_archives_the_last_commit(new_fleet):
    """Also with a replicator that has yet to start, and to get its tasks."""
    new_fleet.up("--archive-timeout=1h", "--retention=1")
    until(lambda: windows(new_fleet), "the backup")
    new_fleet.query("create table last (n int)")
    written = datetime.now(UTC)
    LocalProcesses(new_fleet.directory).kill("replicator")
    assert "stopped db-1" in new_fleet.boreal("down").partition("stopped replicator")[0]
    (main,) = backups_named(new_fleet, "main")
    assert datetime.fromisoformat(main["windows"][-1]["to"]) > written
