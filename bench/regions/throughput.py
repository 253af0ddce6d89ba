"""The primary's transactions per second with a headless secondary, and without.

For the side without (bench.alternating), the primary's replicator and every process of the
secondary are suspended. The secondary catches up before the other side is measured.
"""

from __future__ import annotations

from typing import Any

import psutil

from bench import alternating
from bench.harness import log
from bench.regions.fleets import PRIMARY, SECONDARY, Setup, regions_directory
from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.names import REPLICATOR
from boreal.types import parse_lsn
from lab.deployments import regions_setup
from lab.deployments.region_roles import member
from lab.deployments.regions import GlobalDeployment

_CATCH_UP_S = 120.0
_POLL_S = 0.2


def measure(setup: Setup, *, clients: int, seconds: int, load_s: int) -> dict[str, Any]:
    """Alternate with and without the secondary every `seconds` for `load_s`, and return the
    figures.
    """
    log(f"starting and filling {PRIMARY}, then seeding {SECONDARY}")
    with (
        alternating.workload(
            setup.engine, setup.directory, (), clients=clients, seconds=load_s
        ) as workload,
        regions_directory(workload.boreal.directory.parent) as directory,
        regions_setup.with_secondaries(
            directory, setup.spec(readers=0), workload.boreal.directory
        ) as deployment,
    ):
        rounds = _rounds(workload, deployment, seconds)
    if len(rounds) < 2:
        raise ProcessFailed("the load ended before the second round did; give more --minutes")
    summary = (
        f"With a headless secondary: {alternating.ratio(rounds)}. Its processes used "
        f"{alternating.cpu_percent(rounds, 'on', 'secondary'):.1f} % of a core, and the primary's "
        f"replicator {alternating.cpu_percent(rounds, 'on'):.1f} %."
    )
    return {"summary": summary, "clients": clients, "seconds": seconds, "rounds": rounds}


def _rounds(
    workload: alternating.Workload, deployment: GlobalDeployment, seconds: int
) -> list[alternating.Round]:
    replicator = psutil.Process(workload.boreal.pids()[REPLICATOR])
    secondary = deployment.regions[SECONDARY].processes

    def switch(on: bool) -> None:
        (replicator.resume if on else replicator.suspend)()
        (deployment.resume if on else deployment.freeze)(SECONDARY)
        if on:  # first what it missed, then what was written while it caught up
            _catch_up(deployment)
            _catch_up(deployment)

    meters = {"secondary": lambda: secondary.worked_s(secondary.names())}
    try:
        return list(workload.rounds(switch, replicator, seconds, meters))
    finally:
        replicator.resume()


def _catch_up(deployment: GlobalDeployment) -> None:
    """Wait until the secondary has the WAL that the primary has now."""
    end_lsn = parse_lsn(deployment.regions[PRIMARY].status()["volume"]["vdl"])
    wait_until(
        lambda: member(SECONDARY, deployment.view(SECONDARY)).durable_lsn >= end_lsn,
        timeout_s=_CATCH_UP_S,
        otherwise=lambda: ProcessFailed("the secondary does not keep up with the primary"),
        poll_s=_POLL_S,
    )
