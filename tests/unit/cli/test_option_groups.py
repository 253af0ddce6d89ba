"""Goal: each option of `up`, `serve` and `import` reaches the field that is meant for it.

Method: the real commands, which end where they would start the work.
"""

import pytest
from click.testing import CliRunner

from boreal.local.exposure import Exposure
from boreal.model.capacity import CapacityRange
from boreal.operations.new_cluster import NewCluster
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import (
    BackupOptions,
    BuildOptions,
    EncryptionOptions,
    RegionOptions,
    StorageOptions,
    UpOptions,
)
from boreal_cli.main import main

MIB = 2**20
RANGE = CapacityRange.parse("1:2")


@pytest.fixture
def arguments_of(monkeypatch):
    """A function that runs a command line, and returns the arguments of its call of `target`."""

    def run(target, command_line, variables=None):
        calls = []

        def stop(*arguments, **_):
            calls.append(arguments)
            raise SystemExit

        monkeypatch.setattr(target, stop)
        done = CliRunner().invoke(main, command_line.split(), env=variables)
        assert calls, (done.output, done.exception)
        return calls[0]

    return run


def test_up(arguments_of, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    options, _ = arguments_of(
        "boreal.operations.lifecycle.bring_up",
        f"""up --data-dir=fleet --engine=postgres --engine-version=16 --locale=C --no-like-aurora
        --init={tmp_path} --region=us-east-2 --secondary-of=primary --round-trip=80ms --port=1
        --reader-port=2 --readers=3 --capacity=1:2 --retain-log-mib=4 --history-size=5MB --window=6s
        --backtrack-wal-limit=7MB --cache-size=80MB --page-copies=3 --storage-nodes=9
        --replace-after=10s --scrub-interval=11s --setting=work_mem=12MB --insecure --encrypt
        --master-key={tmp_path}/key --allow-untested-version --archive=none --retention=13
        --archive-timeout=14s --backup-wal-limit=15MB --postgres=pg --mysql=my""",
    )
    assert options == UpOptions(
        data_dir=tmp_path / "fleet",
        server=ServerOptions(engine="postgres", engine_version="16", locale="C", like_aurora=False),
        regions=RegionOptions(
            region="us-east-2", secondary_of=tmp_path / "primary", round_trip_ms=80
        ),
        storage=StorageOptions(
            retain_log_mib=4,
            history_bytes=5 * MIB,
            history_s=6,
            backtrack_wal_bytes=7 * MIB,
            cache_bytes=80 * MIB,
            page_copies=3,
            storage_nodes=9,
            replace_after_s=10,
            scrub_interval_s=11,
        ),
        encryption=EncryptionOptions(encrypt=True, master_key=tmp_path / "key"),
        backups=BackupOptions(
            archive="", retention_days=13, archive_timeout_s=14, backup_wal_bytes=15 * MIB
        ),
        builds=BuildOptions(postgres="pg", mysql="my", allow_untested=True),
        postgres_port=1,
        reader_port=2,
        readers=3,
        capacity=RANGE,
        settings={"work_mem": "12MB"},
        insecure=True,
        init=tmp_path,
    )


def test_serve_with_environment_variables(arguments_of, tmp_path):
    given = {"DATA_DIR": tmp_path, "INIT": tmp_path, "ENGINE": "mysql", "REGION": "us-east-2"}
    given |= {"ARCHIVE": "none", "READERS": 1, "PORT": 2, "AWS_PORT": 3, "ADVERTISE": "db"}
    variables = {f"BOREAL_{name}": str(value) for name, value in given.items()}
    options, at, _ = arguments_of("boreal_cli.foreground.run", "serve --health-port=4", variables)
    assert options == UpOptions(
        data_dir=tmp_path,
        init=tmp_path,
        server=ServerOptions(engine="mysql"),
        regions=RegionOptions(region="us-east-2"),
        backups=BackupOptions(archive=""),
        readers=1,
        postgres_port=2,
        aws_port=3,
        exposure=Exposure(listen_host=at.host, advertised_host="db"),
    )
    assert at.health_port == 4


def test_import(arguments_of, config):
    _, new, _ = arguments_of(
        "boreal_cli.imports.command.Command.begin",
        f"""import shop --data-dir={config.data_dir} --from=shop.sql --engine=mysql --port=1
        --engine-version=3 --like-aurora --capacity=1:2 --pause-after=2 --encrypt --retention=3""",
    )
    assert new == NewCluster(
        port=1,
        capacity=RANGE,
        pause_after_s=2,
        encrypt=True,
        retention_days=3,
        server=ServerOptions(engine="mysql", engine_version="3", like_aurora=True),
    )
