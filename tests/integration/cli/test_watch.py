"""`boreal status --watch` shows the last minute. Method: reports made by hand, at moments given."""

from __future__ import annotations

import asyncio
import sys
from dataclasses import replace
from typing import Any

import click
import pytest

from boreal.local import allocation, cluster
from boreal.operations.status import gather, to_json
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.types import format_lsn
from boreal_cli.status_view import to_lines
from boreal_cli.table import Line, painted
from boreal_cli.watch import History, page, sparkline
from tests.support.waiting import TIMEOUT_S


def test_a_sparkline_is_as_high_as_its_values() -> None:
    assert sparkline([0, 1, 2, 7]) == "▁▂▃█"
    assert sparkline([None, 5.0]) == "·█"
    assert sparkline([0, 0]) == "▁▁"
    assert sparkline([]) == ""


def report(vdl: int, **lags: float | None) -> dict[str, Any]:
    return {
        "volume": {"vdl": format_lsn(vdl)},
        "compute": [
            {"name": name, "lag_ms": lag, "role": "writer" if lag is None else "reader"}
            for name, lag in lags.items()
        ],
    }


def test_the_history_keeps_a_minute() -> None:
    history = History()
    for second in range(100):
        history.add(report(second * 1000, one=None, two=float(second)), 2.0 * second)
    assert history.log_bytes_per_s == 500
    assert history.log == "█" * 60
    assert len(history.lag("two")) == 60
    assert history.lag("two")[-1] == "█"
    assert set(history.lag("one")) == {"·"}


def test_one_that_left_is_forgotten() -> None:
    history = History()
    history.add(report(1, one=None, two=1.0), 1)
    history.add(report(1, one=None), 2)
    assert history.lag("two") == ""
    assert history.lag("one") == "··"
    assert history.log_bytes_per_s == 0


def test_a_log_that_nobody_knows_is_no_growth() -> None:
    history = History()
    history.add({"volume": {"vdl": None}, "compute": []}, 1)
    history.add(report(5000), 2)
    assert history.log_bytes_per_s == 0


def shown(lines: list[Line]) -> list[str]:
    return [click.unstyle(painted(line)) for line in lines]


def event(number: int) -> control_pb2.Event:
    return control_pb2.Event(
        id=number, kind=control_pb2.Event.FAILOVER_FAILED, instance="db-1", message=f"no. {number}"
    )


def test_a_page_has_it_all(config: cluster.ClusterConfig) -> None:
    history = History()
    history.events.append(event(1))
    text = "\n".join(shown(page(to_json(asyncio.run(gather(config))), history, 200)))
    for word in (str(config.data_dir), "cluster is down", "db-1", "sn-6", "failover failed"):
        assert word in text


@pytest.mark.parametrize("readers", [0, 2, 15])
@pytest.mark.parametrize("height", [24, 30, 50])
def test_the_newest_events_are_on_every_page(
    config: cluster.ClusterConfig, readers: int, height: int
) -> None:
    found = to_json(asyncio.run(gather(allocation.with_readers(config, readers))))
    history = History()
    history.events.extend(map(event, range(20)))
    lines = shown(page(found, history, 80, height))
    assert len(lines) <= height
    told = [line.split("no. ")[1] for line in lines if "no. " in line]
    assert told == ["14", "15", "16", "17", "18", "19"][-len(told) :]
    assert len(told) >= 3


def test_a_loaded_cluster_keeps_its_names_on_80_columns(config: cluster.ClusterConfig) -> None:
    found = to_json(asyncio.run(gather(allocation.with_readers(config, 15))))
    for number, row in enumerate([*found["storage"], *found["compute"]]):
        row |= {"process": "running", "pid": 4_194_000 + number, "alive": True, "cut_off": True}
        row |= {"state": "reader", "role": "reader", "lag_bytes": 9999, "lag_ms": 123_456.7}
        row |= {"scl": "12A/DEADBEEF", "replay_lsn": "12A/DEADBEEF", "ack_delay_us": 1_234_000}
        row |= {"indexed_lag_bytes": 9_999_000, "log_kept_bytes": 9_999_000_000}
    found["storage"][2]["failure"] = "the index met a record it cannot pass " * 4
    lines = shown(to_lines(found, 80))
    assert max(map(len, lines)) <= 80
    first_words = {line.split()[0] for line in lines if line.strip()}
    assert {*config.names, "db-16"} <= first_words
    assert "WAL kept" not in "\n".join(lines)
    assert "WAL kept" in "\n".join(shown(to_lines(found, 200)))


def test_aws_records_that_are_not_archived_are_shown(config: cluster.ClusterConfig) -> None:
    gathered = asyncio.run(gather(config))
    for problem in ("", "it is full"):
        status = control_pb2.ClusterStatus(aws_records_problem=problem)
        found = to_json(replace(gathered, cluster=status))
        assert found["aws_records"] == {"error": problem or None}
        assert (f"is behind: {problem}" in "".join(shown(to_lines(found, 200)))) == bool(problem)


def test_a_draining_reader_is_shown_as_such(config: cluster.ClusterConfig) -> None:
    names = ("db-1", "db-2", "db-3")
    instances = {
        name: compute_pb2.ComputeStatus(instance=name, state=compute_pb2.READER, takes_clients=True)
        for name in names
    }
    instances["db-1"].state = compute_pb2.WRITER  # promoted while it drained
    specs = [{"name": name, "draining": name != "db-2"} for name in names]
    entry = CatalogEntry(spec={"instances": specs}, state={"writer": "db-1"})
    gathered = asyncio.run(gather(allocation.with_readers(config, 2)))
    found = to_json(replace(gathered, instances=instances, entry=entry))
    assert [row["draining"] for row in found["compute"]] == [False, False, True]
    assert found["endpoints"]["reader"]["instances"] == ["db-2"]
    assert [x.split()[0] for x in shown(to_lines(found, 80)) if "draining" in x] == ["db-3"]


async def test_watching_goes_on_until_it_is_stopped(config: cluster.ClusterConfig) -> None:
    watcher = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "boreal_cli.main", "status", "--watch"),
        f"--data-dir={config.data_dir}",
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        assert watcher.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            await watcher.stdout.readuntil(b"sn-6")
            allocation.with_instance(config).save()
            await watcher.stdout.readuntil(b"db-2")
    finally:
        watcher.terminate()
        await watcher.communicate()
