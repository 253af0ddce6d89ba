"""Instances come and go, the writer's role moves, and people are told.

Method: processes that do nothing, beside a control plane and agents that answer as they are told.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator

import pytest

from boreal.errors import NotNow
from boreal.local import allocation, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.operations import status
from boreal.rpc.generated import compute_pb2, control_pb2
from tests.support.cli.kit import SLEEPER, Agent, Control, boreal, boreal_meanwhile, serving
from tests.support.waiting import TIMEOUT_S

Event = control_pb2.Event


@pytest.fixture
def config(config: ClusterConfig) -> ClusterConfig:
    """A cluster of three instances."""
    config = allocation.with_readers(config, 2)
    config.save()
    return config


@pytest.fixture
def processes(config: ClusterConfig) -> LocalProcesses:
    """All of them are there; they do nothing."""
    local = LocalProcesses(config.data_dir)
    for name in config.names:
        local.start(name, SLEEPER)
    return local


@pytest.fixture
async def control(config: ClusterConfig) -> AsyncIterator[Control]:
    """It knows all three, and says that db-1 is the writer."""
    control = Control()
    control.status.writer = "db-1"
    for name in config.instance_names:
        control.status.instances.add().status.instance = name
    async with serving(config, control):
        yield control


# --- who comes and goes --------------------------------------------------------------------------


def test_a_reader_of_a_cluster_that_is_down_is_added_only(config: ClusterConfig) -> None:
    result = boreal(config.data_dir, "add-reader", "--tier", "0")
    assert result.exit_code == 0
    assert f"`boreal up --data-dir {config.data_dir}` will start it" in result.output
    entry = cluster.load(config.data_dir).instance("db-4")
    assert entry.tier == 0
    assert f":{entry.postgres_port}/postgres" in result.output.splitlines()[-1]
    assert LocalProcesses(config.data_dir).names() == []


def test_a_tier_is_from_0_to_15(config: ClusterConfig) -> None:
    assert boreal(config.data_dir, "add-reader", "--tier", "16").exit_code == 2
    assert cluster.load(config.data_dir) == config


@pytest.mark.parametrize(
    "arguments", [["remove-reader", "db-2"], ["failover"], ["events"]], ids=lambda words: words[0]
)
def test_without_a_control_plane_the_remedy_is_told(
    config: ClusterConfig, arguments: list[str]
) -> None:
    LocalProcesses(config.data_dir).start("endpoints", SLEEPER)  # else the whole fleet is down
    result = boreal(config.data_dir, *arguments)
    assert result.exit_code == 2
    assert "boreal restart control" in result.output


# --- failover ------------------------------------------------------------------------------------


async def test_failover_names_the_new_writer(config: ClusterConfig, control: Control) -> None:
    result = await boreal_meanwhile(config.data_dir, "failover", "--target", "db-3")
    assert result.exit_code == 0
    assert result.output == "db-3 is the writer, epoch 5; it took 0.64 s\n"
    await boreal_meanwhile(config.data_dir, "failover")
    assert control.asked.failovers == ["db-3", ""]


async def test_failover_refused_says_why(config: ClusterConfig, control: Control) -> None:
    control.refusals = [NotNow("a failover to db-2 is under way")]
    result = await boreal_meanwhile(config.data_dir, "failover")
    assert result.exit_code == 1
    assert "a failover to db-2 is under way" in result.output
    unknown = await boreal_meanwhile(config.data_dir, "failover", "--target", "db-9")
    assert unknown.exit_code == 2
    assert "db-1, db-2, db-3" in unknown.output
    assert control.asked.failovers == [""]


# --- events --------------------------------------------------------------------------------------

HAPPENED = (
    Event(
        id=7, unix_ms=1_700_000_000_123, kind=Event.FAILOVER_STARTED, instance="db-2", message="go"
    ),
    Event(
        id=9, unix_ms=1_700_000_000_900, kind=Event.FAILOVER_COMPLETED, instance="db-2", took_ms=777
    ),
)


async def test_events_for_people(config: ClusterConfig, control: Control) -> None:
    control.events = list(HAPPENED)
    lines = (await boreal_meanwhile(config.data_dir, "events")).output.splitlines()
    assert len(lines) == 2
    assert ".123 " in lines[0]
    assert "failover started" in lines[0]
    assert lines[1].endswith("(0.78 s)")


async def test_events_for_programs(config: ClusterConfig, control: Control) -> None:
    control.events = list(HAPPENED)
    lines = (await boreal_meanwhile(config.data_dir, "events", "--json")).output.splitlines()
    first, second = map(json.loads, lines)
    assert first == {
        "id": 7,
        "at": "2023-11-14T22:13:20.123+00:00",
        "kind": "failover_started",
        "instance": "db-2",
        "identifier": "db-2",
        "message": "go",
        "took_ms": None,
    }
    assert (second["kind"], second["took_ms"]) == ("failover_completed", 777)


async def test_events_follows(config: ClusterConfig, control: Control) -> None:
    control.events = [HAPPENED[0]]
    reader = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "boreal_cli.main", "events", "--follow", "--json"),
        f"--data-dir={config.data_dir}",
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        assert reader.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            assert json.loads(await reader.stdout.readline())["id"] == 7
            control.events.append(HAPPENED[1])
            assert json.loads(await reader.stdout.readline())["id"] == 9
    finally:
        reader.terminate()
        await reader.communicate()


# --- status --------------------------------------------------------------------------------------


def agents() -> tuple[Agent, Agent, Agent]:
    """db-2 is the writer, db-1 was and has not noticed, db-3 reads."""
    deposed, writer, reader = Agent("db-1"), Agent("db-2"), Agent("db-3")
    deposed.status.MergeFrom(
        compute_pb2.ComputeStatus(state=compute_pb2.WRITER, vdl=0x1000, takes_clients=True)
    )
    deposed.status.volume.epoch = 3
    link = compute_pb2.LinkStatus(node="sn-2", state="streaming", scl=0x2000, ack_latency_us=1500)
    writer.status.MergeFrom(
        compute_pb2.ComputeStatus(
            state=compute_pb2.WRITER, vdl=0x2000, flush_lsn=0x2100, links=[link]
        )
    )
    reader.status.MergeFrom(
        compute_pb2.ComputeStatus(vdl=0x1F00, replay_lsn=0x1E00, replay_lag_us=2500, tier=1)
    )
    return deposed, writer, reader


async def test_status_tells_roles_lags_and_endpoints(
    config: ClusterConfig, processes: LocalProcesses, control: Control
) -> None:
    control.status.writer = "db-2"
    deposed, writer, reader = agents()
    async with serving(config, deposed, writer, reader):
        printed = await boreal_meanwhile(config.data_dir, "status", "--json")
        table = await boreal_meanwhile(config.data_dir, "status")
    found = json.loads(printed.output)
    assert found["writer"] == "db-2"
    assert found["volume"] == {"id": "vol-1", "ready": True, "epoch": 4, "vdl": "0/2000"}
    assert found["endpoints"]["writer"]["instances"] == ["db-2"]
    assert found["endpoints"]["reader"]["instances"] == ["db-3"]
    one, two, three = found["compute"]
    assert [row["role"] for row in (one, two, three)] == ["writer", "writer", "reader"]
    assert (two["lag_bytes"], two["lag_ms"], two["flush_lsn"]) == (None, None, "0/2100")
    assert (three["lag_bytes"], three["lag_ms"], three["tier"]) == (0x200, 2.5, 1)
    assert three["address"] == f"127.0.0.1:{config.instance('db-3').postgres_port}"
    for word in ("db-2", "512 B", "2.5", "1.5", f":{config.reader_port}", "→ db-3"):
        assert word in table.output


async def test_the_reader_endpoint_falls_back_to_the_writer(
    config: ClusterConfig, processes: LocalProcesses
) -> None:
    _, writer, reader = agents()
    reader.status.takes_clients = False
    async with serving(config, writer, reader):
        found = status.to_json(await status.gather(config))
    assert found["endpoints"]["reader"]["instances"] == ["db-2"]
    assert found["control"]["answers"] is False
    assert found["writer"] == "db-2"
    assert found["compute"][2]["takes_clients"] is False
    assert found["compute"][0]["role"] is None


async def test_instances_that_differ_in_their_extensions_are_told(
    config: ClusterConfig, processes: LocalProcesses
) -> None:
    one, two, three = agents()
    for agent, extensions in ((one, ("hstore", "postgis")), (two, ("hstore",)), (three, ())):
        agent.status.engine.version = "16.14 (Debian 16.14-1)" if extensions else ""
        agent.status.engine.origin = "/usr/lib/postgresql/16"
        agent.status.engine.extensions.extend(extensions)
    async with serving(config, one, two, three):
        found = status.to_json(await status.gather(config))
        table = await boreal_meanwhile(config.data_dir, "status")
    # One whose server has not started does not tell.
    assert [row["missing_extensions"] for row in found["compute"]] == [[], ["postgis"], []]
    assert found["compute"][0]["postgres"] == {
        "version": "16.14 (Debian 16.14-1)",
        "origin": "/usr/lib/postgresql/16",
        "extensions": ["hstore", "postgis"],
    }
    text = " ".join(table.output.split())
    assert "PostgreSQL 16.14 (Debian 16.14-1), /usr/lib/postgresql/16" in text
    assert "db-2 lacks extensions that other instances have: postgis." in text
