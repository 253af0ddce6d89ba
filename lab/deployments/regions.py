"""A global cluster of local fleets, one for each region."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from boreal.client.control import if_reachable
from boreal.concurrency.waiting import wait_until
from boreal.errors import BorealError, ProcessFailed
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import ProcessState
from boreal.names import CONTROL, REPLICATOR
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, RoleChange
from lab.deployments import region_roles, roles
from lab.deployments.command import boreal
from lab.deployments.control_connection import ControlConnection
from lab.deployments.local import LocalDeployment, signal_living
from lab.faults import clone

_SNAPSHOT_PREFIX: Final = "unplanned-global-failover-"
_CLONE: Final = "lab-snapshot"
_HEALTHY_WITHIN_S: Final = 120.0
_POLL_S: Final = 0.3


class GlobalDeployment:
    """A running global cluster with a local fleet for each region.

    `state_dir` has their logs and the proxy's rules. Thread-safe; methods raise BorealError.
    """

    def __init__(
        self, state_dir: Path, fleets: Mapping[str, Path], control: ControlConnection
    ) -> None:
        """Use the regions whose directories are in `fleets`. The first is the original primary."""
        self.state_dir = state_dir
        self.regions = {
            name: LocalDeployment(cluster.load(its), control) for name, its in fleets.items()
        }
        self.primary = next(iter(fleets))
        """The primary region, according to the latest record that any region has shown."""
        first = self.regions[self.primary].call(lambda remote: remote.catalog.get(""))
        self._name = first.state.membership.global_cluster
        self._term = 0
        self._lock = threading.Lock()
        self._password = self.regions[self.primary].config.password
        self._global_dsns = {name: self._config(name).global_dsn for name in fleets}

    # --- addresses -------------------------------------------------------------------------------

    def dsn(self, region: str = "") -> str:
        """Return the connection string of the global endpoint in `region`, by default the
        primary.
        """
        return self._global_dsns[region or self.primary]

    def instance_dsns(self, region: str = "") -> Mapping[str, str]:
        """Connection strings by REGION/INSTANCE, of one region or of all."""
        configs = map(self._config, (region,) if region else self.regions)
        return {
            f"{config.fleet.region}/{name}": config.instance_dsn(name)
            for config in configs
            for name in config.instance_names
        }

    def _config(self, region: str) -> ClusterConfig:
        return replace(self.regions[region].config, foreign_password=self._password)

    # --- state -----------------------------------------------------------------------------------

    def view(self, region: str) -> region_roles.View:
        """Return the global cluster's state as one region sees it; None if that does not answer."""
        if self.regions[region].processes.status(CONTROL).state is not ProcessState.RUNNING:
            return None
        found = self.regions[region].call(
            lambda remote: if_reachable(remote.regions.find(self._name, local=True))
        )
        if found:
            self._note(found)
        return found

    def unhealthy(self) -> str:
        """List what is missing from a healthy global cluster; empty if nothing is."""
        try:
            views = {region: self.view(region) for region in self.regions}
            missing = region_roles.unhealthy(views, self.primary)
            for region, deployment in () if missing else self.regions.items():
                if its := roles.unhealthy(deployment.status(), writes=region == self.primary):
                    missing.append(f"{its} in {region}")
        except BorealError as error:  # a process that is starting or exiting
            return f"an answer ({error.message})"
        return ", ".join(missing)

    def await_healthy(self) -> None:
        """Wait until the global cluster is healthy. Raises ProcessFailed if that takes too long."""
        wait_until(
            lambda: not self.unhealthy(),
            timeout_s=_HEALTHY_WITHIN_S,
            otherwise=lambda: ProcessFailed(f"the global cluster lacks {self.unhealthy()}"),
            poll_s=_POLL_S,
        )

    def _note(self, state: GlobalClusterState) -> None:
        with self._lock:
            if state.record.term > self._term:
                self._term, self.primary = state.record.term, state.record.primary

    # --- changes ---------------------------------------------------------------------------------

    def switch_over(self, target: str) -> RoleChange:
        """Make the region `target` the primary by a planned switchover, as `boreal global
        switchover` does.
        """
        change = self.regions[self.primary].call(
            lambda remote: remote.regions.switchover(self._name, target)
        )
        self._note(change.state)
        return change

    def fail_over(self, target: str) -> RoleChange:
        """Promote the region `target` by an unplanned failover, as `boreal global failover`
        does.
        """
        change = self.regions[target].call(
            lambda remote: remote.regions.failover(self._name, target)
        )
        self._note(change.state)
        return change

    def freeze(self, region: str) -> list[str]:
        """Send SIGSTOP to all processes of a region, and return those that were running."""
        return self._to_all(region, self.regions[region].processes.pause)

    def resume(self, region: str) -> None:
        """Send SIGCONT to all processes of a frozen region."""
        self._to_all(region, self.regions[region].processes.resume)

    def kill(self, region: str) -> list[str]:
        """Kill all processes of a region, and return those that were running.

        They are frozen first, so that none sees another die.
        """
        self.freeze(region)
        return self._to_all(region, self.regions[region].processes.kill)

    def start(self, region: str) -> None:
        """Start a killed region again with `boreal up`."""
        boreal(self.regions[region].state_dir, "up")

    def _to_all(self, region: str, signal: Callable[[str], object]) -> list[str]:
        # The replicator first, or it would still send what the writer had committed. Then the
        # control plane, which would restart the others.
        names = self.regions[region].processes.names()
        names.sort(key=lambda name: (name != REPLICATOR, name != CONTROL))
        return signal_living(signal, names)

    # --- snapshots -------------------------------------------------------------------------------

    def failover_snapshots(self, region: str) -> list[ClusterSpec]:
        """Return the snapshots in which a former primary region keeps the commits that failovers
        lost.
        """
        entries = self.regions[region].call(lambda remote: remote.catalog.listing()).entries
        specs = (each.spec for each in entries)
        return [each for each in specs if each.snapshot and each.name.startswith(_SNAPSHOT_PREFIX)]

    @contextmanager
    def clone_of(self, region: str, snapshot: str) -> Iterator[str]:
        """Restore a snapshot as a temporary cluster, and yield its connection string."""
        data_dir = self.regions[region].state_dir
        try:
            boreal(data_dir, "restore", _CLONE, f"--snapshot={snapshot}")
            yield boreal(data_dir, "dsn", f"--cluster={_CLONE}").strip()
        finally:
            clone.drop(data_dir, _CLONE)
