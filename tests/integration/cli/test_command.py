"""The `boreal` command as its users meet it.

Method: the installed verbs run against a cluster directory whose processes are small programs.
(With services that answer as they are told: test_verify.py, test_instances.py. Whole clusters are
started in tests/e2e.)
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from boreal.concurrency.waiting import wait_until
from boreal.engines.postgres.installation import BUNDLED, bundled
from boreal.errors import BadUsage, ProcessFailed
from boreal.local import allocation, cluster, ports
from boreal.local.command_lines import command_line, listed, ports_of
from boreal.local.processes import LocalProcesses
from boreal.names import HOST
from boreal.observability import log_files
from boreal.operations.lifecycle import bring_up, take_down
from boreal.operations.prepare import prepare_config
from boreal.operations.reporter import Silent
from boreal.operations.starting import Start
from boreal.operations.up_options import BuildOptions, UpOptions
from boreal_cli.main import main
from tests.support.cli.kit import boreal
from tests.support.command import run_boreal
from tests.support.engine_builds import fake_build
from tests.support.waiting import TIMEOUT_S

SLEEPER = (sys.executable, "-S", "-c", "import time; print('slept', flush=True); time.sleep(60)")


# --- what needs no cluster that runs -------------------------------------------------------------


def test_dsn_is_one_line(config: cluster.ClusterConfig) -> None:
    result = boreal(config.data_dir, "dsn")
    assert result.exit_code == 0
    assert result.output == config.dsn + "\n"
    assert config.fleet.master_password in config.dsn


@pytest.mark.parametrize(
    ("verb", "unneeded"),
    [
        (
            "dsn",
            {"grpc", "rich", "psycopg", "psutil", "socket", "subprocess", "boreal_cli.verbs.fleet"},
        ),
        ("status", {"rich", "psycopg", "psutil", "boreal.quorum"}),
    ],
)
def test_a_verb_loads_no_package_that_it_does_not_need(
    config: cluster.ClusterConfig, verb: str, unneeded: set[str]
) -> None:
    code = (
        "import sys; from boreal_cli.main import main\n"
        f"try: main(['{verb}'])\n"
        "except SystemExit as end: assert not end.code\n"
        f"loaded = {unneeded!r} & set(sys.modules)\n"
        "sys.exit(f'loaded {loaded}' if loaded else 0)"
    )
    subprocess.run(
        [sys.executable, "-c", code],
        check=True,
        timeout=TIMEOUT_S,
        env={**os.environ, "BOREAL_DATA_DIR": str(config.data_dir)},
        stdout=subprocess.DEVNULL,
    )


VERBS = [
    *("up", "down", "status", "events", "verify", "psql", "dsn", "logs", "kill", "pause", "resume"),
    *("restart", "add-reader", "remove-reader", "failover", "wait", "delete", "pg_dump"),
]


@pytest.mark.parametrize("verb", VERBS)
def test_every_verb_takes_a_data_dir(verb: str) -> None:
    result = CliRunner().invoke(main, [verb, "--help"])
    assert result.exit_code == 0
    assert "--data-dir" in result.output


@pytest.mark.parametrize(
    "arguments",
    [
        *(["status"], ["status", "--watch"], ["psql"], ["dsn"], ["logs", "db-1"], ["kill", "sn-1"]),
        *(["verify"], ["events"], ["add-reader"], ["remove-reader", "db-2"], ["failover"]),
        *(["delete", "--yes"], ["pg_dump"], ["pgbench"], ["restart", "sn-1"], ["pause", "sn-1"]),
    ],
)
def test_no_cluster_is_an_error_with_a_remedy(tmp_path: Path, arguments: list[str]) -> None:
    result = boreal(tmp_path, *arguments)
    assert result.exit_code == 2
    assert "error: there is no cluster" in result.output
    assert "boreal up" in result.output
    assert "Traceback" not in result.output
    assert list(tmp_path.iterdir()) == []


def test_help_tells_every_summary_whole() -> None:
    _, _, summaries = CliRunner().invoke(main, ["--help"]).output.partition("Start and stop:")
    text = " ".join(summaries.split())
    assert "..." not in text
    for verb in main.commands.values():
        assert " ".join(verb.get_short_help_str(1000).split()) in text


@pytest.mark.parametrize("program", ["psql", "pg_dump", "pg_restore", "pgbench"])
def test_postgres_programs_are_the_servers_own(config: cluster.ClusterConfig, program: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "boreal_cli.main", program, "--version"],
        env={**os.environ, "BOREAL_DATA_DIR": str(config.data_dir)},
        capture_output=True,
        check=True,
    )
    assert f"{program} (PostgreSQL) 16." in done.stdout.decode()


@pytest.mark.parametrize(
    ("command", "exit_code"),
    [("events", 2), ("failover", 2), ("clone dev", 2), ("verify", 1), ("wait --timeout=1", 1)],
)
def test_a_verb_on_a_stopped_fleet_names_up(config, command, exit_code):
    result = boreal(config.data_dir, *command.split())
    assert result.exit_code == exit_code
    assert f"is down; `boreal up --data-dir {config.data_dir}` starts it" in result.output


@pytest.mark.parametrize(
    ("engine", "verb", "exit_code"), [("postgres", "psql", 2), ("mysql", "mysql", 1)]
)
def test_a_client_on_a_stopped_fleet_names_up_and_keeps_its_exit_code(
    config, engine, verb, exit_code
):
    replace(config, engine=engine).save()
    done = run_boreal(verb, f"--data-dir={config.data_dir}", merged=False)
    assert (done.returncode, done.stdout) == (exit_code, "")
    assert f"is down; `boreal up --data-dir {config.data_dir}` starts it" in done.stderr


def test_a_client_gets_no_warning_while_only_the_control_plane_is_down(config, processes):
    assert run_boreal("psql", f"--data-dir={config.data_dir}", "-V", merged=False).stderr == ""


def test_down_says_that_there_is_no_cluster(tmp_path: Path) -> None:
    result = boreal(tmp_path, "down")  # an empty directory: one could be here
    assert result.exit_code == 0
    assert "nothing to stop" in result.output
    mistyped = boreal(tmp_path / "nowhere", "down")
    assert mistyped.exit_code == 0
    assert "warning: there is no cluster" in mistyped.stderr
    (tmp_path / "letter.txt").touch()
    assert boreal(tmp_path, "down").exit_code == 0
    assert [path.name for path in tmp_path.iterdir()] == ["letter.txt"]


@pytest.mark.parametrize("verb", ["logs", "kill", "pause", "resume", "restart"])
def test_an_unknown_name_is_answered_with_the_names(
    config: cluster.ClusterConfig, verb: str
) -> None:
    result = boreal(config.data_dir, verb, "sn-7")
    assert result.exit_code == 2
    assert "control, endpoints, sn-1, sn-2, sn-3, sn-4, sn-5, sn-6, db-1" in result.output


def test_command_lines_carry_every_port_once(config: cluster.ClusterConfig) -> None:
    for name in config.names:
        words = " ".join(command_line(config, name))
        for port in ports_of(config, name):
            assert words.count(f"={port}") == 1
        assert config.fleet.master_password not in words


def test_each_instance_is_told_its_tier_and_the_endpoints_theirs(
    config: cluster.ClusterConfig,
) -> None:
    config = allocation.with_instance(config, tier=3)
    assert "--tier=1" in command_line(config, "db-1")
    words = command_line(config, "db-2")
    assert "--tier=3" in words
    assert f"--postgres-port={config.instance('db-2').postgres_port}" in words
    words = command_line(config, "endpoints")
    assert "control_plane.endpoints" in words
    assert f"--writer-port={config.postgres_port}" in words
    assert f"--reader-port={config.reader_port}" in words


def test_names_in_few_words(config: cluster.ClusterConfig) -> None:
    full = allocation.with_readers(config, 11)
    assert listed(full.names) == "control, endpoints, sn-1 to sn-6, db-1 to db-12"
    assert listed(["db-2", "db-4", "db-5"]) == "db-2, db-4, db-5"
    assert listed(["endpoints"]) == "endpoints"
    assert listed([]) == ""


@pytest.mark.parametrize("verb", ["dsn", "psql"])
def test_two_targets_are_one_too_many(config: cluster.ClusterConfig, verb: str) -> None:
    result = boreal(config.data_dir, verb, "--reader", "--instance", "db-1")
    assert result.exit_code == 2
    assert "two targets" in result.output
    assert boreal(config.data_dir, verb, "--instance", "db-2").exit_code == 2


def test_dsn_names_endpoints_and_instances(config: cluster.ClusterConfig) -> None:
    def dsn(*options: str) -> str:
        return boreal(config.data_dir, "dsn", *options).output.strip()

    assert dsn() == config.dsn
    assert dsn("--reader") == config.reader_dsn
    assert dsn("--instance", "db-1") == config.instance_dsn("db-1")
    assert len({dsn(), dsn("--reader"), dsn("--instance", "db-1")}) == 3


# --- processes -----------------------------------------------------------------------------------


@pytest.fixture
def processes(config: cluster.ClusterConfig) -> LocalProcesses:
    """Three are there; they do nothing."""
    local = LocalProcesses(config.data_dir)
    for name in ("sn-1", "db-1", "endpoints"):
        local.start(name, SLEEPER)
        written = local.log_path(name).read_text  # by now or a little later
        wait_until(written, timeout_s=TIMEOUT_S, otherwise=AssertionError)
    return local


def test_kill_pause_resume_act_on_the_process(
    config: cluster.ClusterConfig, processes: LocalProcesses
) -> None:
    def state() -> str:
        return processes.status("sn-1").state.value

    assert boreal(config.data_dir, "pause", "sn-1").exit_code == 0
    assert state() == "paused"
    assert boreal(config.data_dir, "resume", "sn-1").exit_code == 0
    assert state() == "running"
    killed = boreal(config.data_dir, "kill", "sn-1")
    assert f"boreal restart --data-dir {config.data_dir} sn-1" in killed.output
    assert state() == "dead"
    again = boreal(config.data_dir, "kill", "sn-1")
    assert again.exit_code == 2
    assert "a new epoch" in boreal(config.data_dir, "kill", "db-1").output
    allocation.with_instance(config).save()
    processes.restart("db-1", SLEEPER)
    assert "another instance takes over" in boreal(config.data_dir, "kill", "db-1").output


def test_logs_shows_the_end(config: cluster.ClusterConfig, processes: LocalProcesses) -> None:
    processes.log_path("sn-1").write_text("".join(f"line {n}\n" for n in range(100)))
    result = boreal(config.data_dir, "logs", "sn-1", "-n", "2")
    assert result.output.splitlines() == ["line 98", "line 99"]
    missing = boreal(config.data_dir, "logs", "sn-2")
    assert missing.exit_code == 2
    assert "no log yet" in missing.output


async def test_logs_follows(config: cluster.ClusterConfig, processes: LocalProcesses) -> None:
    path = processes.log_path("sn-1")
    path.write_text("before\n")
    reader = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "boreal_cli.main", "logs", "sn-1", "--follow"),
        env={**os.environ, "BOREAL_DATA_DIR": str(config.data_dir)},
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        assert reader.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            assert await reader.stdout.readline() == b"before\n"
            with path.open("a") as log:
                log.write("after\n")
            assert await reader.stdout.readline() == b"after\n"
            while not log_files.rotate(path, limit_bytes=1):  # not while the reader has its lock
                await asyncio.sleep(0.01)
            path.write_text("later\n")
            assert await reader.stdout.readline() == b"later\n"
    finally:
        reader.terminate()
        await reader.communicate()


async def test_the_wait_for_a_restarted_node_ends_with_the_control_plane(config, processes):
    waiting = Start(config, processes, Silent()).await_one("sn-1", processes.status("sn-1").pid)
    with pytest.raises(ProcessFailed, match=r"^control ended"):
        await waiting


def test_status_without_a_control_plane_says_so(
    config: cluster.ClusterConfig, processes: LocalProcesses
) -> None:
    processes.stop("db-1", "endpoints")
    text = boreal(config.data_dir, "status").output
    assert "control plane does not answer" in text
    found = json.loads(boreal(config.data_dir, "status", "--json").output)
    assert found["control"] == {
        "name": "control", "process": "stopped", "pid": None,
        "address": config.control_address, "answers": False, "host": None, "version": None,
        "metrics": f"127.0.0.1:{config.fleet.control_metrics_port}",
    }  # fmt: skip
    assert found["storage"][0]["process"] == "running"
    assert found["storage"][0]["pid"] == processes.status("sn-1").pid
    assert found["storage"][0]["scl"] is None
    assert found["compute"][0]["process"] == "stopped"
    assert found["volume"]["ready"] is None
    assert found["endpoints"]["process"] == "stopped"
    assert found["endpoints"]["reader"] == {
        "address": f"127.0.0.1:{config.reader_port}", "instances": []
    }  # fmt: skip
    take_down(config.data_dir)
    assert "the cluster is down" in boreal(config.data_dir, "status").output


# --- up ------------------------------------------------------------------------------------------


def test_the_log_to_retain_reaches_the_storage_nodes(config: cluster.ClusterConfig) -> None:
    def words() -> tuple[str, ...]:
        return command_line(cluster.load(config.data_dir), "sn-3")

    assert not any("retain" in word for word in words())
    config.with_fleet(retain_log_mib=48).save()
    assert "--retain-log-mib=48" in words()
    config.with_fleet(history_bytes=0).save()
    assert "--history-mib=0" in words()


def test_up_on_a_taken_port_names_another(directory: Path) -> None:
    with socket.create_server((HOST, 0)) as server:
        port = server.getsockname()[1]
        result = boreal(directory, "up", "--port", str(port))
    assert result.exit_code == 2
    assert f"port {port}" in result.output
    assert f"boreal up --data-dir {directory} --port" in result.output
    assert list(directory.iterdir()) == []


def test_up_on_a_taken_reader_port_names_another(directory: Path) -> None:
    (free,) = ports.free_ports(1)
    with socket.create_server((HOST, 0)) as server:
        port = server.getsockname()[1]
        result = boreal(directory, "up", f"--port={free}", f"--reader-port={port}")
        new = boreal(directory / "not" / "yet", "up", f"--port={port}")
    assert (result.exit_code, new.exit_code) == (2, 2)
    assert list(directory.iterdir()) == []
    assert f"boreal up --data-dir {directory} --reader-port" in result.output
    both = boreal(directory, "up", f"--port={free}", f"--reader-port={free}")
    assert both.exit_code == 2
    assert list(directory.iterdir()) == []


def test_endpoints_move_together_while_the_cluster_is_down(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    port = next(port for port in ports.free_ports(50) if ports.is_free(port + 1))
    moved = settled(postgres_port=port)
    assert (moved.postgres_port, moved.reader_port) == (port, port + 1)
    (elsewhere,) = ports.free_ports(1, avoid=[port, port + 1])
    assert settled(reader_port=elsewhere).postgres_port == port
    assert settled().reader_port == elsewhere
    with pytest.raises(BadUsage, match="cannot be both"):
        settled(reader_port=port)


def test_up_adds_readers_and_takes_none_away(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    assert settled(readers=2).instance_names == ("db-1", "db-2", "db-3")
    assert settled(readers=1) == settled() == cluster.load(config.data_dir)
    assert len(settled().compute) == 3


def test_tls_is_turned_off_and_on_only_when_nothing_runs(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    assert settled().fleet.insecure  # as it was
    assert not settled(insecure=False).fleet.insecure
    assert not settled().fleet.insecure
    processes = LocalProcesses(config.data_dir)
    processes.start("sn-1", ("sleep", "600"))
    for insecure in (None, False):
        assert not settled(insecure=insecure).fleet.insecure
    with pytest.raises(BadUsage, match="boreal down"):
        settled(insecure=True)


def test_postgresql_is_exchanged_only_when_no_instance_runs(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    assert settled().fleet.postgres == BUNDLED  # as before there was a choice
    named = str(bundled().home)
    assert (
        settled(builds=BuildOptions(postgres=named)).fleet.postgres
        == settled().fleet.postgres
        == named
    )
    assert f"--postgres={named}" in command_line(cluster.load(config.data_dir), "db-1")
    LocalProcesses(config.data_dir).start("db-1", SLEEPER)
    assert settled(builds=BuildOptions(postgres=named)).fleet.postgres == named
    with pytest.raises(BadUsage, match="boreal down"):
        settled(builds=BuildOptions(postgres=BUNDLED))


def test_postgresql_is_not_exchanged_for_a_build_that_lacks_an_extension(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    richer = fake_build(config.data_dir / "richer", bundled().version)
    (richer / "share").unlink()
    shutil.copytree(bundled().home / "share", richer / "share")
    control = next((richer / "share").rglob("plpgsql.control"))
    shutil.copy(control, control.with_stem("plperl"))
    assert settled(builds=BuildOptions(postgres=str(richer))).fleet.postgres == str(richer)
    with pytest.raises(BadUsage, match=r"the cluster main runs: .* has: plperl"):
        settled(builds=BuildOptions(postgres=BUNDLED))
    assert cluster.load(config.data_dir).fleet.postgres == str(richer)
    shutil.rmtree(richer)
    assert settled(builds=BuildOptions(postgres=BUNDLED)).fleet.postgres == BUNDLED


def test_a_cluster_without_certificates_is_told_of(config: cluster.ClusterConfig) -> None:
    config.with_fleet(insecure=False).save()
    result = boreal(config.data_dir, "status")
    assert result.exit_code == 2
    assert "boreal up" in result.output


@pytest.fixture
def settled(config: cluster.ClusterConfig) -> Callable[..., cluster.ClusterConfig]:
    """What `up` with these options would start with."""

    def settle(**options: Any) -> cluster.ClusterConfig:
        up = UpOptions(data_dir=config.data_dir, **options)
        return prepare_config(up, LocalProcesses(config.data_dir), Silent())

    return settle


def test_up_does_not_move_a_port_in_use(
    config: cluster.ClusterConfig, processes: LocalProcesses
) -> None:
    for option in ("--port", "--reader-port"):
        result = boreal(config.data_dir, "up", option, "5999")
        assert result.exit_code == 2
        assert "boreal down" in result.output


def test_up_while_another_is_at_work(config: cluster.ClusterConfig) -> None:
    with LocalProcesses(config.data_dir).one_command_at_a_time():
        result = boreal(config.data_dir, "up")
    assert result.exit_code == 2
    assert f"pid {os.getpid()}" in result.output


def test_up_that_fails_shows_the_culprits_last_words(config: cluster.ClusterConfig) -> None:
    (config.data_dir / "control").mkdir()
    (config.data_dir / "control" / "control.db").mkdir()
    with pytest.raises(ProcessFailed, match="unable to open") as failure:
        bring_up(UpOptions(data_dir=config.data_dir))
    assert failure.value.message.startswith("control ended")
    assert f"boreal logs --data-dir {config.data_dir} control" in failure.value.message
    take_down(config.data_dir)
    assert LocalProcesses(config.data_dir).names() == []


@pytest.fixture
def short_wait_for_ports(monkeypatch):
    """`up` waits for a killed process to release its port. These tests' ports stay taken."""
    monkeypatch.setattr("boreal.operations.prepare._PORT_FREE_BOUND_S", 0.1)


@pytest.mark.usefixtures("short_wait_for_ports")
def test_up_with_a_port_of_a_missing_process_taken(
    config: cluster.ClusterConfig, processes: LocalProcesses
) -> None:
    with (
        socket.create_server((HOST, config.fleet.storage[3].frames_port)),
        pytest.raises(BadUsage, match="which sn-4 needs"),
    ):
        bring_up(UpOptions(data_dir=config.data_dir))


@pytest.mark.usefixtures("short_wait_for_ports")
def test_an_up_that_was_refused_changes_nothing(config: cluster.ClusterConfig) -> None:
    with socket.create_server((HOST, 0)) as server:
        result = boreal(config.data_dir, "up", "--port", str(server.getsockname()[1]))
    assert result.exit_code == 2
    assert cluster.load(config.data_dir) == config


def test_what_died_does_not_come_back_by_its_former_command_line(
    config: cluster.ClusterConfig, settled: Callable[..., cluster.ClusterConfig]
) -> None:
    processes = LocalProcesses(config.data_dir)
    processes.start("db-1", SLEEPER)
    processes.kill("db-1")
    settled()
    assert processes.revive("db-1") is None


def test_restart_waits_for_the_control_plane(
    config: cluster.ClusterConfig, processes: LocalProcesses
) -> None:
    pid = processes.status("db-1").pid
    result = boreal(config.data_dir, "restart", "db-1")
    assert result.exit_code == 2
    assert f"boreal restart --data-dir {config.data_dir} control" in result.output
    assert processes.status("db-1").pid == pid
