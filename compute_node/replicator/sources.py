"""The choice of a replica volume's source, by its cluster's origin."""

from __future__ import annotations

from boreal.errors import Internal, NotNow
from compute_node.replicator import physical_import, restore
from compute_node.replicator.cross_region import seed
from compute_node.replicator.replica_job import ReplicaJob


async def fill(job: ReplicaJob) -> None:
    """Make one attempt to fill the job's volume, and to report Control.VolumeCreated."""
    # First, because a member that is seeded again may have begun with any origin.
    if (record := seed.record_to_seed(job)) is not None:
        await seed.fill_secondary(job, record)
    elif job.task.spec.origin.global_cluster:
        raise NotNow(f"{job.task.spec.name} has not joined its global cluster yet")
    elif job.task.spec.origin.source_region:
        await seed.fill_snapshot(job)
    elif job.task.spec.origin.HasField("archive"):
        await restore.fill(job)
    elif job.task.spec.origin.physical_import:
        await physical_import.fill(job)
    else:
        raise Internal(f"{job.task.spec.name} has no origin to be filled from")
