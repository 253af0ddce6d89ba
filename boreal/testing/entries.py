"""Makes and deletes the clones, snapshots and secrets of tests.

Each is recorded in the directory of a workspace before it exists, so that no kill can lose it.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping
from pathlib import Path

from boreal.client.control import connect
from boreal.client.recovery_target import RecoveryTarget
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.data_dir import has_cluster
from boreal.operations import clusters
from boreal.operations.reporter import Silent
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.testing.aws import AwsApi, delete_secret, start_api


def create_clone(
    workspace: Path, fleet: Path, source: str, settings: Mapping[str, str] | None = None
) -> ClusterConfig:
    """Clone a cluster or a snapshot of a running fleet; return when it serves SQL. Raises
    BadUsage.
    """
    first = cluster.load(fleet.absolute())
    clusters.check_running(first)
    spec = _record(workspace, first, source)
    clusters.create(first, spec, None, 0, Silent(), settings)
    return cluster.load(cluster.directory_of(first.fleet.directory, spec.name))


def create_snapshot(workspace: Path, clone: ClusterConfig) -> str:
    """Take a snapshot of a clone, and return its name."""
    spec = _record(workspace, clone, clone.name)
    asyncio.run(clusters.snapshot(cluster.load(clone.fleet.directory), spec))
    return spec.name


def serve_aws(workspace: Path, clone: ClusterConfig) -> AwsApi:
    """Start the fleet's AWS API, and give the clone a secret, which is deleted with it."""
    _secret_marker(workspace, clone.name).touch()
    return start_api(clone, secret_name=clone.name)


def delete_entry(workspace: Path, name: str) -> None:
    """Delete a clone or a snapshot, if it was made."""
    link = _link(workspace, name)
    if has_cluster(fleet := link.readlink()):
        first = cluster.load(fleet)
        clusters.check_running(first)
        asyncio.run(_delete_if_made(first, name))
        if _secret_marker(workspace, name).exists():
            delete_secret(first, name)
    link.unlink()


async def _delete_if_made(first: ClusterConfig, name: str) -> None:
    async with connect(first) as control:
        entry = await control.catalog.find(name)
        if entry is not None:
            await control.catalog.delete(name, uid=entry.spec.uid)
            await control.catalog.wait_deleted(entry.spec)


def _record(workspace: Path, config: ClusterConfig, source: str) -> ClusterSpec:
    """Make the spec of a new clone or snapshot with a random name, and record that name in the
    workspace.
    """
    spec = clusters.new_spec(f"test-{secrets.token_hex(4)}", source, RecoveryTarget())
    _link(workspace, spec.name).symlink_to(config.fleet.directory)
    return spec


def _link(workspace: Path, name: str) -> Path:
    return workspace / "entries" / name


def _secret_marker(workspace: Path, name: str) -> Path:
    return workspace / f"{name}.secret"
