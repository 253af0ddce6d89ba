"""`python -m bench.backup`: transactions per second with continuous backup, and without.

The replicator is suspended for the side without (bench.alternating), because turning the backup off
and on would start a base image. It then archives the WAL of both sides in the time of one, so the
result overstates the cost.
"""

from __future__ import annotations

import json
from pathlib import Path

import click
import psutil

from bench import alternating, harness
from bench.systems import Boreal
from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.names import REPLICATOR

_TIMEOUT_S = 300.0
_LAG_BYTES = 1024 * 1024


def _await_archived(boreal: Boreal) -> None:
    """Wait until the backup is complete and without a gap."""

    def archived() -> bool:
        backup = json.loads(boreal.command("status", "--json"))["backup"]
        return len(backup["windows"]) == 1 and backup["lag_bytes"] < _LAG_BYTES

    failure = ProcessFailed("the backup did not keep up")
    wait_until(archived, timeout_s=_TIMEOUT_S, otherwise=lambda: failure)


@click.command(context_settings={"show_default": True})
@click.option("--archive-timeout", default="30s", help="As `boreal up`.")
@alternating.options
def main(
    *,
    archive_timeout: str,
    engine: str,
    clients: int,
    seconds: int,
    minutes: int,
    directory: Path,
    results: Path,
) -> None:
    """Measure a temporary cluster with `pgbench -N` or sysbench, and write a JSON file."""
    options = ("--retention=1", f"--archive-timeout={archive_timeout}")
    with (
        harness.command_errors(),
        alternating.workload(
            engine, directory, options, clients=clients, seconds=60 * minutes
        ) as workload,
    ):
        _await_archived(workload.boreal)
        replicator = psutil.Process(workload.boreal.pids()[REPLICATOR])

        def switch(on: bool) -> None:
            (replicator.resume if on else replicator.suspend)()

        try:
            rounds = list(workload.rounds(switch, replicator, seconds))
        finally:
            replicator.resume()
        _await_archived(workload.boreal)
        plan = {"archive_timeout": archive_timeout, "seconds": seconds, "rounds": rounds}
        path = harness.write_result(results, "backup", {**workload.metadata, **plan})
    print(
        f"With backup: {alternating.ratio(rounds)}. "
        f"The replicator used {alternating.cpu_percent(rounds, 'on'):.1f} % of a core.",
        f"Written to {path}",
        sep="\n",
    )


if __name__ == "__main__":
    main()
