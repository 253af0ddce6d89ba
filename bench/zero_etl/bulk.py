"""Times a large PostgreSQL table's first copy against COPY TO, and queries on both sides."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from datetime import date
from decimal import Decimal
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import median
from typing import Any

from bench import harness, postgres
from bench.harness import log
from bench.systems import Boreal
from bench.workspace import require_space
from bench.zero_etl.replica import Replica, integrated, run_at_source, warehouse_process
from boreal.client.aws import AwsClient
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed
from boreal.names import WAREHOUSE
from lab.sessions import retrying

_MILLION = 1_000_000
_TIMEOUT_S = 3600
_SCHEMA = """
    create table customers (id int primary key, region text not null);
    insert into customers select n, 'region ' || n % 25 from generate_series(0, 99999) n;
    create table orders (id bigint, customer int, quantity smallint,
        price numeric(10, 2), placed timestamp, status text, note text)"""
_ROWS = """
    copy (select n,
        mod(abs(hashint8(n)), 100000), 1 + mod(n * 7, 20), mod(n * 7919, 100000) / 100.0,
        timestamp '2020-01-01' + mod(n * 13, 200000000) * interval '1 second',
        (array['new', 'paid', 'shipped', 'returned'])[1 + mod(abs(hashint8(-n)), 4)],
        'reference ' || repeat(md5(n::text), %s)
    from generate_series(%s::bigint, %s) n) to stdout"""
_SIZES = "select pg_table_size('orders'), sum(octet_length(note)) from orders"
QUERIES = {
    "aggregate": """
        select status, count(*), sum(quantity * price), max(price) from orders
        group by status order by status""",
    "join": """
        select region, count(*), sum(price) from orders join customers c on c.id = customer
        where placed >= '2021-01-01' group by region order by region""",
    "distinct": """
        select cast(date_trunc('month', placed) as date), count(distinct customer) from orders
        group by 1 order by 1""",
}


def fill(boreal: Boreal, have_rows: int, rows: int, repeats: int) -> None:
    """Grow the table to `rows`, and wait until storage is idle. `repeats` makes its rows wider."""
    run_at_source(boreal, "alter table orders drop constraint key" if have_rows else _SCHEMA)
    with (
        postgres.connected(boreal.target, _TIMEOUT_S) as maker,
        postgres.connected(boreal.target, _TIMEOUT_S) as loader,
    ):
        for first in range(have_rows, rows, _MILLION):
            require_space(boreal.directory, 2**30)
            log(f"loading from row {first:,} of {rows:,}")
            values = (repeats, first, min(rows, first + _MILLION) - 1)
            # By COPY, which writes one WAL record for a page of rows.
            with (
                maker.cursor().copy(_ROWS, values) as made,
                loader.cursor().copy("copy orders from stdin") as loaded,
            ):
                while block := b"".join(islice(made, 1000)):
                    loaded.write(block)
    run_at_source(boreal, "alter table orders add constraint key primary key (id)")
    run_at_source(boreal, "vacuum analyze")
    harness.drain(boreal)
    boreal.settle()


def first_copy(
    engine: PostgresBinaries, boreal: Boreal, client: AwsClient, *, rounds: int, queries: bool
) -> dict[str, Any]:
    """Time psql's COPY TO and a new integration's first copy in turns, in a restarted warehouse."""
    found: dict[str, Any] = {"copy_to_s": [], "first_copy_s": [], "peak_memory_bytes": []}
    for number in range(rounds):
        found["copy_to_s"].append(_timed(partial(_copy_to, engine, boreal))[0])
        boreal.command("restart", WAREHOUSE)
        began_s = time.monotonic()
        with integrated(boreal, client) as replica:
            for table in ("orders", "customers"):
                replica.await_row(f"select id from {table} limit 1")
            found["first_copy_s"].append(time.monotonic() - began_s)
            found["peak_memory_bytes"].append(_peak_memory_bytes(boreal))
            log(", ".join(f"{name} {values[-1]:,.1f}" for name, values in found.items()))
            if queries and number == rounds - 1:
                found["queries"] = {name: _compare(replica, name) for name in QUERIES}
    ((table_bytes, note_bytes),) = retrying(boreal.dsn, lambda each: each.run(_SIZES), _TIMEOUT_S)
    return {"table_bytes": table_bytes, "note_bytes": note_bytes, **found}


def summary(found: dict[str, Any]) -> str:
    copy_s, first_s = median(found["copy_to_s"]), median(found["first_copy_s"])
    table_gb, note_gb = found["table_bytes"] / 1e9, found["note_bytes"] / 1e9
    lines = [
        f"A table of {table_gb:.1f} GB, with {note_gb:.1f} GB of text before compression.",
        f"  First copy: {first_s:.1f} s.",
        f"  COPY TO: {copy_s:.1f} s, so {first_s / copy_s:.2f} x.",
        f"  Peak memory: {max(found['peak_memory_bytes']) / 2**20:.0f} MiB.",
    ]
    for name, times in found.get("queries", {}).items():
        source_s, warehouse_s = median(times["source_s"]), median(times["warehouse_s"])
        lines.append(
            f"  {name}: equal results; source {source_s:.2f} s, warehouse {warehouse_s:.2f} s: "
            f"{source_s / warehouse_s:.0f} x as fast."
        )
    return "\n".join(lines)


def _timed[T](call: Callable[[], T]) -> tuple[float, T]:
    began_s = time.monotonic()
    result = call()
    return time.monotonic() - began_s, result


def _copy_to(engine: PostgresBinaries, boreal: Boreal) -> None:
    command = [str(engine.tool("psql")), "--no-psqlrc", f"--output={os.devnull}"]
    command += [f"--command=copy {table} to stdout" for table in ("orders", "customers")]
    environment = engine.environment(boreal.target.environment())
    if subprocess.run(command, env=environment, timeout=_TIMEOUT_S, check=False).returncode:
        raise ProcessFailed("psql's COPY TO failed")


def _peak_memory_bytes(boreal: Boreal) -> int:
    lines = Path(f"/proc/{warehouse_process(boreal).pid}/status").read_text().splitlines()
    return 1024 * next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:"))


def _compare(replica: Replica, name: str) -> dict[str, list[float]]:
    """Time a query three times on the source and the warehouse.

    Raises ProcessFailed if they differ.
    """
    found: dict[str, list[float]] = {"source_s": [], "warehouse_s": []}
    sql = QUERIES[name]
    for _ in range(3):
        source_s, wanted = _timed(
            lambda: retrying(replica.boreal.dsn, lambda session: session.run(sql), _TIMEOUT_S)
        )
        warehouse_s, rows = _timed(lambda: replica.rows(sql))
        if rows != [_as_in_data_api(each) for each in wanted]:
            raise ProcessFailed(f"the results of {name} differ: {wanted[:2]} and {rows[:2]}")
        found["source_s"].append(source_s)
        found["warehouse_s"].append(warehouse_s)
    return found


def _as_in_data_api(row: Sequence[object]) -> tuple[object, ...]:
    return tuple(str(each) if isinstance(each, Decimal | date) else each for each in row)
