"""`python -m bench.upgrade`: how long writes stall in a minor version upgrade.

A cluster on an older build from conda-forge is upgraded to the bundled one, under the lab's ledger.
The stall is the longest gap between two commits of one client; clients reconnect at once. The exit
code is 1 if an acknowledged commit is missing.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path
from typing import Any

import click

from bench.harness import (
    command_errors,
    dir_option,
    engine_option,
    fresh_cluster,
    fresh_mysql,
    results_option,
    write_result,
)
from boreal.engines import MYSQL, POSTGRES
from boreal.local import cluster
from boreal.local.builds import BUNDLED_VERSIONS
from boreal.rpc.generated.catalog_pb2 import UpgradeRequest
from boreal_cli.summary import Terminal
from boreal_cli.upgrades import builds, run
from lab.workloads.ledger_run import LedgerRun

_FORMER = {POSTGRES: "16.13", MYSQL: "8.4.0"}
_RATE = 200


def _measure(config: cluster.ClusterConfig, clients: int) -> dict[str, Any]:
    target = BUNDLED_VERSIONS[config.engine]
    asyncio.run(builds.change(config, "add", target))
    with LedgerRun(config.dsn, clients=clients, rate=_RATE) as ledger:
        ledger.progress(_RATE)
        began_s = time.monotonic()
        entry = asyncio.run(run.upgrade(config, UpgradeRequest(to=target), Terminal()))
        took_s = time.monotonic() - began_s
        run.check_succeeded(entry)
        ledger.progress(_RATE)
    return {
        "from": entry.spec.upgrade.former.version,
        "to": entry.state.engine_version,
        "took_s": took_s,
        "stall_s": ledger.longest_stall_s(began_s),
        "acknowledged": len(ledger.commits),
        "violations": ledger.violations(),
    }


@click.command(context_settings={"show_default": True})
@click.option("--from", "former", metavar="BUILD", help="A version or a directory.")
@click.option("--readers", default=1, type=click.IntRange(0, 15))
@click.option("--clients", default=4, type=click.IntRange(1, 40), help="Each commits 200 a second.")
@engine_option
@dir_option
@results_option
def main(former: str | None, directory: Path, results: Path, **plan: Any) -> None:
    """Upgrade a temporary cluster under load, and write a JSON file."""
    engine = plan["engine"]
    fresh = fresh_mysql if engine == MYSQL else fresh_cluster
    options = [f"--readers={plan['readers']}", f"--{engine}={former or _FORMER[engine]}"]
    with command_errors(), fresh(directory, options) as (_, boreal, metadata):
        found = _measure(cluster.load(boreal.directory), plan["clients"])
        path = write_result(results, "upgrade", {**metadata, "plan": plan, **found})
    print(
        f"{found['from']} to {found['to']} in {found['took_s']:.1f} s: writes stalled for "
        f"{found['stall_s']:.2f} s, {found['acknowledged']:,} commits acknowledged"
    )
    for each in found["violations"]:
        print(f"VIOLATED: {each}")
    print(f"Written to {path}")
    sys.exit(1 if found["violations"] else 0)


if __name__ == "__main__":
    main()
