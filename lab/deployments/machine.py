"""A temporary fleet with a disk or a wall clock of its own, for the faults that hit all of it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from boreal.errors import Internal, ProcessFailed
from boreal.local.cluster import ClusterConfig
from lab.deployments.command import boreal
from lab.deployments.local import LocalDeployment
from lab.deployments.roles import Status
from lab.faults.clock import WallClock
from lab.faults.disk_image import DiskImage
from lab.spec.faults_spec import Action, FaultKind


class MachineDeployment(LocalDeployment):
    """A `LocalDeployment` with its own disk image or wall clock, for faults of the whole fleet."""

    def __init__(
        self, config: ClusterConfig, disk: DiskImage | None, clock: WallClock | None
    ) -> None:
        super().__init__(config)
        self._disk, self._clock = disk, clock
        self._mounted = threading.Lock()
        self.start_failure = ""
        """Why `boreal up` failed after a power cut."""

    def status(self) -> Status:
        """Return the cluster's status, after waiting for its disk if a power cut has unmounted
        it.
        """
        with self._mounted:
            return super().status()

    @contextmanager
    def fleet_fault(self, action: Action) -> Iterator[None]:
        """Apply a fault to the whole fleet (wrong clock, full disk, power cut) for the block's
        duration.
        """
        if action.kind is FaultKind.WRONG_CLOCK and self._clock:
            self._clock.shift(action.by_s)
            yield
            self._clock.shift(0)
        elif action.kind is FaultKind.FULL_DISK and self._disk:
            with self._disk.full():
                yield
        elif action.kind is FaultKind.POWER_CUT and self._disk:
            with self._mounted:
                self._disk.cut_power()
            yield
            try:
                boreal(self.state_dir, "up")
            except ProcessFailed as error:  # a verdict, so that the logs are kept
                self.start_failure = error.message
        else:
            raise Internal(f"this fleet was not prepared for {action}")
