"""`python -m bench.major_upgrade`: a move to another major version, in place or by blue/green.

A cluster of PostgreSQL 16 with pgbench's tables is upgraded under the lab's ledger. The stall is
the longest gap between two commits of one client; clients reconnect at once. Afterwards checksums
are compared and `amcheck` reads the tables. The exit code is 1 if anything is lost or damaged.
"""

from __future__ import annotations

import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import psutil

from bench import load
from bench.harness import (
    command_errors,
    dir_option,
    fresh_cluster,
    log,
    results_option,
    write_result,
)
from bench.postgres import query
from bench.systems import Boreal
from boreal.engines.majors import MAJORS
from lab.workloads.ledger_run import LedgerRun

_RATE = 50
_LOAD_S = 3600
_SAMPLE_S = 0.5
_CHECKSUMS = " union all ".join(
    f"select count(*), sum(hashtextextended(t::text, 0)) from pgbench_{name} t"
    for name in ("accounts", "branches", "tellers")
)
_DAMAGE = """select c.oid::regclass::text, msg from pg_class c, verify_heapam(c.oid)
  where relkind = 'r' and relpersistence = 'p'"""
_INDEXES = """select bt_index_check(c.oid, true) from pg_class c join pg_am a on a.oid = relam
  where amname = 'btree' and relkind = 'i' and relpersistence = 'p'"""


def _run(boreal: Boreal, *command: str) -> dict[str, float]:
    """Run a `boreal` command; return its duration and the peak memory of any agent meanwhile."""
    log(" ".join(command))
    began_s, peak_bytes = time.monotonic(), 0
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(boreal.command, *command)
        while wait([running], _SAMPLE_S).not_done:
            for name, pid in boreal.pids().items():
                with suppress(psutil.NoSuchProcess):  # it is being restarted
                    if name.startswith("db-"):
                        peak_bytes = max(peak_bytes, psutil.Process(pid).memory_info().rss)
        log(running.result().strip())
    return {"took_s": time.monotonic() - began_s, "agent_peak_mib": peak_bytes / 2**20}


def _measure(boreal: Boreal, to: str, *, blue_green: bool) -> dict[str, Any]:
    before, found = query(boreal.target, _CHECKSUMS), dict[str, Any]()
    boreal.settle()
    with LedgerRun(boreal.dsn, clients=2, rate=_RATE) as ledger:
        ledger.progress(_RATE)
        if blue_green:
            found["create"] = _run(boreal, "blue-green create", f"--to={to}")
            boreal.settle("main-green")
            began_s = time.monotonic()
            found["switchover"] = _run(boreal, "blue-green switchover")
        else:
            began_s = time.monotonic()
            found["upgrade"] = _run(
                boreal, "upgrade", f"--to={to}", "--allow-major-version-upgrade"
            )
        ledger.progress(_RATE)
    violations = ledger.violations(one_history=False)
    if query(boreal.target, _CHECKSUMS) != before:
        violations.append("the tables' checksums differ")
    query(boreal.target, "create extension amcheck")
    violations += map(str, query(boreal.target, _DAMAGE))
    return found | {
        "to": query(boreal.target, "show server_version")[0][0],
        "stall_s": ledger.longest_stall_s(began_s),
        "acknowledged": len(ledger.commits),
        "indexes_checked": len(query(boreal.target, _INDEXES)),
        "violations": violations,
    }


@click.command(context_settings={"show_default": True})
@click.option("--to", default=str(max(MAJORS)), metavar="VERSION")
@click.option("--blue-green", is_flag=True, help="By a blue/green deployment instead of in place.")
@click.option("--scale", default=70, type=click.IntRange(1, 1000), help="In 15 MiB.")
@click.option("--readers", default=1, type=click.IntRange(0, 15))
@dir_option
@results_option
def main(directory: Path, results: Path, **plan: Any) -> None:
    """Upgrade a temporary cluster under load, and write a JSON file."""
    options = ["--engine-version=16", f"--readers={plan['readers']}"]
    with command_errors(), fresh_cluster(directory, options) as (engine, boreal, metadata):
        load.fill(engine, boreal.target, plan["scale"], _LOAD_S)
        query(boreal.target, "drop table pgbench_history")  # it has no key
        found = _measure(boreal, plan["to"], blue_green=plan["blue_green"])
        name = "blue-green" if plan["blue_green"] else "major-upgrade"
        path = write_result(results, name, {**metadata, "plan": plan, **found})
    print(f"To {found['to']}: writes stalled for {found['stall_s']:.2f} s")
    for each in found["violations"]:
        print(f"VIOLATED: {each}")
    print(f"Written to {path}")
    sys.exit(1 if found["violations"] else 0)


if __name__ == "__main__":
    main()
