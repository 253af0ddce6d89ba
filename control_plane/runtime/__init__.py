"""Runtimes start and stop instances: as local processes, Docker containers or Kubernetes pods.

The reconciler (`control_plane.catalog.reconciler`) decides what runs and in which order. It is the
only caller, and makes one call at a time for each cluster. Every call must be idempotent, because
the control plane may be killed at any point and then repeats it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from boreal.errors import BadUsage
from boreal.names import INSTANCE_NAMES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Placement
from control_plane.runtime.builds import Builds

if TYPE_CHECKING:
    from boreal.local.pending_change import PendingChange


class Runtime:
    """The base class of runtimes. By itself it starts nothing, so all instances are external.

    Failures are BorealError or OSError; the reconciler shows them in the cluster's state and
    retries. Snapshots never reach a runtime, and it ignores instances marked `external`.
    """

    name = ""
    has_several_endpoints = False
    """Whether more than one endpoint process serves a cluster."""
    stopped_by_agents: Collection[str] = ()
    """The clusters whose external instances have `--follow-power`."""
    builds = Builds()

    def instance_names(self, cluster: str) -> Sequence[str]:  # noqa: ARG002
        """The names that the cluster's instances can have; a new one gets the first free name."""
        return INSTANCE_NAMES

    def check(self, spec: ClusterSpec, before: ClusterSpec | None) -> None:
        """Raise BadUsage, with the remedy, for a new or changed spec that cannot be run here."""
        stops = spec.power != ClusterSpec.RUNNING or spec.pause_after_s
        if stops and spec.name not in self.stopped_by_agents:
            raise BadUsage(f"a cluster cannot be stopped or paused here: {_NO_RUNTIME}")
        if any(not each.external for each in spec.instances):
            raise BadUsage(f"an instance cannot be started here: {_NO_RUNTIME}")
        if before and spec.port != before.port:
            raise BadUsage(f"a port cannot be changed here: {_NO_RUNTIME}")
        if spec.encrypted and before is None and not spec.HasField("origin"):
            raise BadUsage(f"start its first instance with --encrypt instead: {_NO_RUNTIME}")

    def pid_of(self, cluster: str, process: str) -> int | None:  # noqa: ARG002
        """Return a process's pid if it is known to run, so that silence means a busy machine."""
        return None

    def restarts(self) -> Mapping[str, int]:
        """How often the control plane itself has restarted each process after it died, for the
        metrics.
        """
        return {}

    async def adopt(self, spec: ClusterSpec) -> None:
        """Change `spec` in place to include what was changed outside of the catalog.

        Called before every `apply`. With `spec.generation` 0 the cluster is from a release without
        a catalog (or is the first cluster of a new fleet), and all that runs for it is imported.
        """

    def pending_change(self, cluster: str) -> PendingChange | None:  # noqa: ARG002
        """Return a change that was requested while the catalog was unreachable, or None.

        It is called after `adopt`.
        """
        return None

    async def remove_pending_change(self, applied: PendingChange) -> None:
        """Forget a pending change that is durable in the catalog."""

    async def apply(self, spec: ClusterSpec, run: Collection[str] | None) -> Placement:  # noqa: ARG002
        """Provide the cluster's endpoints, and have exactly the instances in `run` started.

        The writer comes first in `run`. An instance that is not in `run` is stopped, cleanly
        unless `discards`, and removed with all its files if it is `deleting`.
        One whose `restarts` has changed is restarted. With `run` None nothing is
        started or stopped. The call may return before a start or a stop is complete: the result
        tells what exists now. It is repeated every few seconds, so it must be cheap when there is
        nothing to do.
        """
        return Placement()

    def discards(self, spec: ClusterSpec) -> bool:  # noqa: ARG002
        """Whether `apply` kills the instances of this cluster, and returns once they have ended."""
        return False

    async def follow_capacity(self, spec: ClusterSpec, acus: Mapping[str, float]) -> None:
        """Reserve the resources that serverless instances use now, if this runtime reserves any.

        Called after `apply` for a cluster with a range. `acus` is what its instances last reported.
        """

    async def remove(self, spec: ClusterSpec) -> None:
        """Delete everything that exists for the cluster. Its instances have been stopped."""

    async def ensure_replicator(self) -> None:
        """Start the fleet's replicator, if it is started only on demand and does not run yet.

        Called while an entry has a task for it, and for calls that are forwarded to it. Unlike the
        other calls it may be concurrent, and it need not wait until the replicator reports.
        """

    async def remove_storage_nodes(self, names: Collection[str]) -> None:
        """Stop and delete storage nodes that are in no group any more, if they are this runtime's.

        Unlike the other calls it may be concurrent.
        """

    async def ensure_master_key(self) -> bool:
        """Create the fleet's master key if this runtime does so on demand; return whether it
        does.
        """
        return False

    async def supervise(self, changed: Callable[[str], None]) -> None:
        """Do the runtime's background work until cancelled.

        `changed(cluster)` asks for a reconciliation soon.
        """


_NO_RUNTIME = (
    "this control plane has no runtime, so it starts and stops nothing. With Docker Compose, "
    "`make compose-up RUNTIME=docker` gives it one; see `boreal docs compose-stack`"
)
