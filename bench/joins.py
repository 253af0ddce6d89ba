"""`python -m bench.joins`: index scans and nested loops on a cold instance.

The table's physical order differs from its index, with twenty rows per key. Each query reads 5,000
rows, nearly all on different pages, alternately with and without prefetch.
"""

from __future__ import annotations

import time
from itertools import product
from pathlib import Path
from statistics import median
from typing import LiteralString

import click
import psycopg

from bench.harness import command_errors, dir_option, drain, fresh_cluster, log
from bench.systems import Boreal
from boreal.errors import ProcessFailed

_ROWS = 5000
_FILL: tuple[LiteralString, ...] = (
    "create table lines (key int, pad text) with (fillfactor = 10, autovacuum_enabled = off)",
    """insert into lines select g::int8 * 7919 % 100000 / 20, repeat('x', 150)
       from generate_series(0, 99999) g""",
    "create index on lines (key)",
    "vacuum analyze lines",
)
_QUERIES: dict[str, LiteralString] = {
    "index scan": "select count(pad) from lines where key < 250",
    "nested loop": "select count(pad) from generate_series(0, 4999, 20) g join lines on key = g",
}
_PLANS = ("seqscan", "bitmapscan", "hashjoin", "mergejoin")


def _seconds(boreal: Boreal, query: LiteralString, *, by_tcp: bool, prefetch: bool) -> float:
    if by_tcp:
        boreal.restart_by_tcp("db-1")
    else:
        boreal.command("restart", "--cold", "db-1")
    with psycopg.connect(boreal.target.dsn, autocommit=True) as connection:
        for plan in _PLANS:
            connection.execute(f"set enable_{plan} = off".encode())
        if not prefetch:
            connection.execute("set effective_io_concurrency = 0")
        connection.execute("explain " + query)  # loads the catalogs
        began = time.monotonic()
        if (row := connection.execute(query).fetchone()) != (_ROWS,):
            raise ProcessFailed(f"{query!r} gave {row}, not {_ROWS}")
        return time.monotonic() - began


@click.command(context_settings={"show_default": True})
@click.option("--rounds", default=3, type=click.IntRange(1), help="The median counts.")
@dir_option
def main(*, rounds: int, directory: Path) -> None:
    """Measure prefetch on a temporary cluster."""
    options = ("--setting", "pg_prewarm.autoprewarm=off")
    with command_errors(), fresh_cluster(directory, options) as (_, boreal, _):
        log("filling")
        with psycopg.connect(boreal.target.dsn, autocommit=True) as connection:
            for statement in _FILL:
                connection.execute(statement)
        drain(boreal)
        boreal.settle()
        for by_tcp, (name, query) in product((False, True), _QUERIES.items()):
            pairs = [
                [
                    _seconds(boreal, query, by_tcp=by_tcp, prefetch=prefetch)
                    for prefetch in (True, False)
                ]
                for _ in range(rounds)
            ]
            prefetch, alone = (_ROWS / median(seconds) for seconds in zip(*pairs, strict=True))
            way = "by TCP" if by_tcp else "local"
            print(f"{name}, {way}: {prefetch:,.0f} rows/s; {alone:,.0f} without prefetch")


if __name__ == "__main__":
    main()
