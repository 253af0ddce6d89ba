"""Goal: a fleet that a release stored gives the same answers to this checkout.

Method: the release is built from git, since its encrypted MySQL volume is too large to commit. It
stores both engines, a clone, a snapshot, an archive, a replaced node, an integration and AWS
records. Then this checkout's `boreal up` restarts the running fleet, while a ledger writes to each
engine.
"""

import os
import shutil
import subprocess
import sysconfig
import venv
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from boreal.engines.downloads import cached_download
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.local.cluster import directory_of
from boreal.local.process_record import Record
from boreal.system import syscalls
from boreal.system.cached_files import ensure_file
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import clone, created
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.zero_etl.command import rows
from tests.released.opening import RELEASED
from tests.support.aws_account import Account
from tests.support.incidents import expect
from tests.support.leaks import readable_by_others
from tests.support.services import only_if
from tests.support.waiting import until
from tests.support.wheels import compiled_wheel, uv

RELEASES = {
    "formats-3-to-5": "c57796ae",
    "1.0.0": "265535c3",
    "1.1.0": "2ca057de",
    "1.2.0": "847477ee",
    "2.0.0": "960f6274",
}
REPOSITORY = RELEASED.parents[1]
POSTGRES_SUM = "select count(*), md5(string_agg(t::text, '' order by id)) from t"
MYSQL_SUM = "select count(*), sum(crc32(concat(id, j))) from t"
SYSCALLS = """
import os, newer_syscalls
os.MFD_CLOEXEC = 1
os.pidfd_open = lambda pid, flags=0: newer_syscalls.pidfd_open(pid)
os.memfd_create = lambda name, flags: newer_syscalls.memfd_create(name, inheritable=not flags)
"""
TOTALS = "select count(*), sum(id) from t"


def git(*arguments):
    return subprocess.run(["git", "-C", REPOSITORY, *arguments], capture_output=True, check=False)


pytestmark = [
    only_if((REPOSITORY / ".git").exists(), "needs the repository's history"),
    pytest.mark.timeout(900),
]


def release_wheel(scratch, release, majors):
    """The release's wheel, which is built once and then kept in Boreal's cache."""
    cache = cached_download(f"release-{release}-{majors}")
    if not any(cache.glob("boreal-*.whl")):
        archive, source = scratch / "source.tar", scratch / "source"
        archived = git("archive", f"--output={archive}", release)
        assert archived.returncode == 0, f"try `git fetch --unshallow`: {archived.stderr}"
        source.mkdir()
        subprocess.run(["tar", "-xf", archive, "-C", source], check=True)
        built = compiled_wheel(source, scratch, majors=majors)
        ensure_file(cache / built.name, built.read_bytes())  # it appears whole or not at all
    (wheel,) = cache.glob("boreal-*.whl")
    return wheel


def install_release(directory, release, majors="16"):
    """Return the release's `boreal`. It shares this checkout's third-party packages."""
    wheel = release_wheel(directory, release, majors)
    venv.create(directory, symlinks=True)
    python = f"--python={directory / 'bin' / 'python'}"
    uv("pip", "install", python, "--no-deps", "--no-cache", "--compile-bytecode", wheel)
    (packages,) = directory.glob("lib/python*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    if not hasattr(os, "pidfd_open"):  # as in conda-forge's Python; the oldest release calls it
        shutil.copy(syscalls.__file__, packages / "newer_syscalls.py")
        (packages / "sitecustomize.py").write_text(SYSCALLS)
    return directory / "bin" / "boreal"


class ReleasedCluster(LocalCluster):
    """A cluster that the release's `boreal` runs."""

    def __init__(self, directory, program):
        super().__init__(directory)
        self._program = program

    def _run(self, arguments, timeout_s):
        return subprocess.run(
            [self._program, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout_s,
            check=False,
        )


def clone_and_mysql(main):
    return (
        LocalCluster(directory_of(main.directory, "dev")),
        MysqlCluster(directory_of(main.directory, "shop")),
    )


def fill_databases(main, consent=()):
    """Return the checksum of the snapshot `early`."""
    dev, shop = clone_and_mysql(main)
    main.query(
        "create table t (id int primary key, j jsonb); create index on t using gin (j);"
        "insert into t select n, jsonb_build_array(md5(n::text)) from generate_series(1, 7000) n"
    )
    main.query("create unlogged table scratch as select 7 as n")
    early = main.query(POSTGRES_SUM)
    main.boreal("snapshot", "early")
    main.boreal("failover")
    main.query("delete from t where id % 7 = 0")
    main.boreal("clone", "dev")
    dev.query("delete from t where id > 700")
    main.boreal("create", "shop", "--engine=mysql", "--encrypt", "--capacity=0.5:4")
    shop.run(
        "create table t (id int auto_increment primary key, j json)",
        "insert into t (j) values " + ", ".join(f"('[{n}]')" for n in range(900)),
    )
    main.boreal("storage", "replace", "sn-2")
    main.boreal("integration create", *consent)
    return early


def fill_aws(main):
    client = Account(main.boreal("aws-env")).client
    client("iam").create_user(UserName="app")
    client("sns").create_topic(Name="alerts")
    client("secretsmanager").create_secret(Name="token", SecretString="kept")
    client("cloudwatch").put_metric_alarm(
        AlarmName="busy",
        Namespace="AWS/RDS",
        MetricName="CPUUtilization",
        Statistic="Average",
        Period=60,
        EvaluationPeriods=1,
        Threshold=90,
        ComparisonOperator="GreaterThanThreshold",
    )


def answers(main):
    dev, shop = clone_and_mysql(main)
    client = Account(main.boreal("aws-env")).client
    (alarm,) = client("cloudwatch").describe_alarms()["MetricAlarms"]
    fields = ("DBClusterArn", "DbClusterResourceId", "Engine", "Port", "StorageEncrypted")
    clusters = client("rds").describe_db_clusters()["DBClusters"]
    return {
        "main": main.query(POSTGRES_SUM),
        "dev": dev.query(POSTGRES_SUM),
        "shop": shop.query(MYSQL_SUM),
        "users": [each["Arn"] for each in client("iam").list_users()["Users"]],
        "topics": client("sns").list_topics()["Topics"],
        "secret": client("secretsmanager").get_secret_value(SecretId="token")["SecretString"],
        "alarm": (alarm["AlarmArn"], alarm["Threshold"]),
        "clusters": sorted([each[field] for field in fields] for each in clusters),
    }


def running_processes(fleet):
    """The records of the live processes of all clusters, by their paths in the fleet."""
    paths = (*fleet.glob("run/*.json"), *fleet.glob("clusters/*/run/*.json"))
    records = {str(x.relative_to(fleet)): Record.from_json(x.read_text()) for x in paths}
    return {name: record for name, record in records.items() if record and record.lives}


@dataclass(frozen=True)
class Upgraded:
    main: LocalCluster
    old: ReleasedCluster
    archive: str
    """The URL of a copy of the archive, to which only the release has written."""
    early: list
    answers: dict
    violations: list
    """What the ledgers' checks have found."""
    former_processes: dict
    is_like_aurora: bool
    """Whether the release's clusters have Aurora's defaults."""


@pytest.fixture(
    scope="module",
    # 1.1.0 has the formats of 1.0.0.
    params=[pytest.param(x, marks=pytest.mark.long) if x == "1.1.0" else x for x in RELEASES],
)
def upgraded(request, tmp_path_factory):
    scratch = tmp_path_factory.mktemp("release")
    program = install_release(scratch, RELEASES[request.param])
    with fleet_directory() as directory:
        old = ReleasedCluster(directory, program)
        expect("traceback", matching="_schedule_rpc_coro")  # the release may print it as it stops
        is_like_aurora = request.param == "2.0.0"
        archive = (f"--archive={(scratch / 'archive').as_uri()}", "--archive-timeout=1s")
        old.up("--readers=1", *archive, *["--engine-version=16"] * is_like_aurora)
        early = fill_databases(old, ["--yes"] * is_like_aurora)
        fill_aws(old)
        before = answers(old)
        old.boreal("down")
        copy = shutil.copytree(scratch / "archive", scratch / "copy")
        old.boreal("up")
        main = LocalCluster(directory)
        for command in (("status",), ("aws-env",), ("create", "other"), ("restart", "sn-1")):
            refusal = " ".join(main.boreal(*command, check=False).split())
            assert "another release" in refusal
            assert "`boreal up" in refusal
        with ExitStack() as stack:
            dsns = (main.dsn, clone_and_mysql(main)[1].dsn)
            ledgers = [stack.enter_context(LedgerRun(dsn, timeout_s=30)) for dsn in dsns]
            for ledger in ledgers:
                ledger.progress(5)
            clone_and_mysql(main)[0].query("select 1")
            former = running_processes(directory)
            assert "restarting all of it" in main.boreal("up")
            for ledger in ledgers:
                ledger.progress(5)
            violations = [each for ledger in ledgers for each in ledger.violations()]
        yield Upgraded(main, old, copy.as_uri(), early, before, violations, former, is_like_aurora)


def test_no_acknowledged_commit_is_lost(upgraded):
    assert upgraded.violations == []


def test_every_process_is_replaced(upgraded):
    former = upgraded.former_processes
    assert {"run/aws.json", "run/warehouse.json", "clusters/dev/run/db-1.json"} <= former.keys()
    assert [name for name, record in former.items() if record.lives] == []
    clone_and_mysql(upgraded.main)[0].query("select 1")  # a clone starts at its first connection
    until(
        lambda: former.keys() <= running_processes(upgraded.main.directory).keys(),
        "each process to run again",
    )


def test_the_releases_command_is_refused(upgraded):
    refusal = " ".join(upgraded.old.boreal("failover", check=False).split())
    assert "another release of Boreal" in refusal or "another version of Boreal" in refusal


def test_the_answers_are_the_same(upgraded):
    found = answers(upgraded.main)
    assert found == upgraded.answers
    assert [found[name][0][0] for name in ("main", "dev", "shop")] == [6000, 600, 900]


def test_its_clusters_stay_on_16_and_a_new_one_runs_17(upgraded):
    major = "select current_setting('server_version_num')::int / 10000"
    with clone(upgraded.main, "old") as copy, created(upgraded.main, "new") as new:
        assert [each.query(major) for each in (upgraded.main, copy, new)] == [
            [(16,)],
            [(16,)],
            [(17,)],
        ]


def test_the_mysql_volume_continues_its_binlog(upgraded):
    shop = clone_and_mysql(upgraded.main)[1]
    ((file, *_),) = shop.query(f"{TOOL_COMMENT} show binary log status")
    stem, number = file.split(".")
    assert stem == ("mysql-bin-changelog" if upgraded.is_like_aurora else "binlog")
    assert number > "000001"


def test_the_mysql_volume_has_got_auroras_procedures(upgraded):
    shop = clone_and_mysql(upgraded.main)[1]
    shop.query("call mysql.rds_rotate_slow_log")
    shop.query("call mysql.rds_set_read_only(0)")


def test_the_mysql_volume_has_usable_log_tables(upgraded):
    shop = clone_and_mysql(upgraded.main)[1]
    assert shop.query("select count(*) from mysql.slow_log") == [(0,)]


def test_an_unlogged_table_has_its_rows_and_now_passes_them_to_a_clone(upgraded):
    shown = "select n, relpersistence from scratch, pg_class where relname = 'scratch'"
    with clone(upgraded.main, "c") as copy:
        assert upgraded.main.query(shown) == copy.query(shown) == [(7, "u")]


def test_no_other_account_reads_what_the_release_has_left(upgraded):
    assert readable_by_others(upgraded.main.directory) == []


def test_the_snapshot_is_restored(upgraded):
    with created(upgraded.main, "a", "--snapshot=early", verb="restore") as restored:
        assert restored.query(POSTGRES_SUM) == upgraded.early


def test_the_archive_is_restored(upgraded):
    source = (f"--archive={upgraded.archive}", "--from=main")
    with created(upgraded.main, "b", *source, verb="restore") as restored:
        assert restored.query(POSTGRES_SUM) == upgraded.answers["main"]


def test_both_engines_take_writes_and_the_warehouse_follows(upgraded):
    main = upgraded.main
    for cluster in (main, clone_and_mysql(main)[1]):
        cluster.query("insert into t values (10000, '[]')")
        cluster.boreal("verify")
    expected = [list(row) for row in main.query(TOTALS)]
    until(lambda: rows(main, TOTALS) == expected, "the new row in the warehouse")
