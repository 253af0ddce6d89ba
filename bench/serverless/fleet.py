"""A temporary fleet, and the single-instance clusters in it that are measured."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench import accounting, harness
from bench.systems import Boreal
from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed
from boreal.local import cluster
from boreal.model.capacity import CapacityRange
from lab.deployments import command
from lab.deployments.control_connection import ControlConnection
from lab.deployments.local import LocalDeployment
from lab.deployments.roles import capacities

INSTANCE = "db-1"
TIMEOUT_S = 600.0


class Measured(LocalDeployment):
    """A cluster under measurement, which has one instance."""

    def boreal(self, verb: str, *arguments: str) -> None:
        """Run a `boreal` verb on this cluster. Raises ProcessFailed."""
        config = self.config
        command.boreal(config.fleet.directory, verb, f"--cluster={config.name}", *arguments)

    def acu(self) -> float:
        """The instance's capacity; 0 unless it is serverless and serves."""
        return capacities(self.status()).get(INSTANCE, 0.0)

    def await_minimum(self, of: CapacityRange) -> None:
        """Wait until the capacity is back at the range's minimum.

        Raises ProcessFailed on timeout.
        """
        wait_until(
            lambda: self.acu() == of.lowest_acu,
            timeout_s=TIMEOUT_S,
            otherwise=lambda: ProcessFailed(f"the idle instance stays at {self.acu():g} ACUs"),
            poll_s=0.5,
        )

    def usages(self) -> accounting.Usages:
        """Take a snapshot of the CPU time of the instance's agent and server processes."""
        if (pid := self.processes.status(INSTANCE).pid) is None:
            raise ProcessFailed(f"the instance of {self.config.name} has ended")
        tree = accounting.Tree(
            root_pid=pid, root_kind=accounting.Kind.AGENT, child_kind=accounting.writer_kind
        )
        return accounting.attribute(accounting.process_table(), [tree])


@dataclass(frozen=True, slots=True, kw_only=True)
class Fleet:
    """A temporary fleet in which clusters are created for measuring.

    Its first cluster stays idle.
    """

    engine: str
    binaries: PostgresBinaries | MysqlBinaries
    first: Boreal
    metadata: Mapping[str, object]
    control: ControlConnection

    def create(self, name: str, capacity: CapacityRange | None, pause_after_s: int = 0) -> Measured:
        """Create a cluster in the fleet. Without a `capacity` its instance is unlimited."""
        options = [f"--pause-after={pause_after_s}"]
        options += [f"--capacity={capacity}"] if capacity else []
        self.first.create(name, self.engine, *options)
        config = cluster.load(cluster.directory_of(self.first.directory, name))
        return Measured(config, self.control)


@contextmanager
def temporary(engine: str, directory: Path) -> Iterator[Fleet]:
    """A fleet that is deleted afterwards."""
    harness.log("starting a temporary fleet")
    fresh = harness.fresh_mysql if engine == MYSQL else harness.fresh_cluster
    with (
        fresh(directory, ("--readers=0",)) as (binaries, first, metadata),
        ControlConnection() as control,
    ):
        yield Fleet(
            engine=engine,
            binaries=binaries,
            first=first,
            metadata={**metadata, "engine": engine},
            control=control,
        )
