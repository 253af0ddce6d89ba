"""Counts the failed starts of a cluster's instances, in memory only."""

from __future__ import annotations

from typing import Final

from boreal.names import MAX_INSTANCES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, StartFailure
from boreal.rpc.generated.control_pb2 import StartFailureReport

PERSISTENT_AFTER: Final = 6
"""The number of failures that counts as persistent. An agent tries three bundles in that many."""
_LONGEST_ERROR: Final = 500


class StartFailures:
    """Each instance's failures since it last took clients."""

    def __init__(self) -> None:
        self.by_instance: dict[str, StartFailure] = {}

    def add(self, report: StartFailureReport) -> None:
        """Record a failure. A retryable one, such as a lack of quorum, is shown but not counted."""
        name = report.instance
        if name not in self.by_instance and len(self.by_instance) >= MAX_INSTANCES:
            return
        failure = self.by_instance.setdefault(name, StartFailure())
        line = " ".join(report.error.split())[:_LONGEST_ERROR]
        failure.error = "".join(filter(str.isprintable, line))  # it goes into terminals and XML
        failure.count += not report.retryable
        failure.persistent = failure.count >= PERSISTENT_AFTER

    def forget(self, name: str) -> None:
        """Forget the failures of an instance that takes clients."""
        self.by_instance.pop(name, None)

    def forget_unwanted(self, spec: ClusterSpec) -> None:
        """Forget the failures of the instances that are no longer meant to run."""
        if spec.power != ClusterSpec.RUNNING:
            self.by_instance.clear()
        for instance in spec.instances:
            if instance.deleting:
                self.forget(instance.name)
