"""The compute node's engine-neutral metrics (see `boreal.observability.metrics`).

An instance's counters restart with each incarnation, and a role's metrics exist only in that role.
The label `node` is a storage node's name, `reader` an instance's.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from prometheus_client import Metric

from boreal.observability.metrics import counter, counters, gauge, gauges, histogram, histograms
from boreal.rpc.generated import compute_pb2
from boreal.types import Lsn, NodeName
from compute_node.incarnation import IncarnationState
from compute_node.lease import Lease
from compute_node.shipping.publisher import FollowerStatus
from compute_node.shipping.shipper import LinkState, Shipper
from compute_node.storage.read_path import ReadPath
from compute_node.storage.volume_client import VolumeClient


def agent_metrics(
    state: IncarnationState, starts: int, tier: int, control_silence_s: float
) -> Iterator[Metric]:
    """Metrics that exist whether or not an instance runs."""
    yield gauges(
        "boreal_instance_state",
        "1 for the state the instance is in.",
        ("state",),
        (((each.value,), each is state) for each in IncarnationState),
    )
    yield counter(
        "boreal_instance_lives_total",
        "How often this instance began to serve from storage, the first time included.",
        starts,
    )
    yield gauge(
        "boreal_instance_tier",
        "Failover priority: of the readers that can, the one with the lowest takes over.",
        tier,
    )
    yield gauge(
        "boreal_instance_control_silence_seconds",
        "Since the control plane answered a heartbeat last.",
        control_silence_s,
    )


def status_metrics(status: compute_pb2.ComputeStatus) -> Iterator[Metric]:
    """Metrics of a running instance, in either role."""
    yield gauge(
        "boreal_instance_epoch",
        "The epoch under which this instance asks storage.",
        status.volume.epoch,
    )
    yield gauge("boreal_instance_takes_clients", "1 if clients may connect.", status.takes_clients)
    yield gauge(
        "boreal_instance_cut_off",
        "1 if fewer storage nodes answer than a writer needs.",
        status.cut_off,
    )
    yield gauge(
        "boreal_instance_vdl_bytes",
        "The log is durable up to this position, as far as this instance knows.",
        status.vdl,
    )
    yield gauge(
        "boreal_instance_bundle_end_bytes",
        "The end of the newest bundle: from there on a new instance would have to replay.",
        status.bundle_end_lsn,
    )


def storage_read_metrics(fleet: VolumeClient) -> Iterator[Metric]:
    """Latency, failures and hedging of reads from the storage nodes."""
    paths = {"page": fleet.page_reads, "window": fleet.window_reads, "bulk": fleet.bulk_reads}
    yield histograms(
        "boreal_storage_read_seconds",
        "How long storage nodes took to answer reads: of one page, of several, of anything else "
        "(log, bundles, lists of relations).",
        ("kind",),
        (((kind,), path.answers) for kind, path in paths.items()),
    )
    yield counters(
        "boreal_storage_read_failures_total",
        "Reads that a storage node did not serve, so that another one was asked.",
        ("kind",),
        (((kind,), path.failures) for kind, path in paths.items()),
    )
    yield counters(
        "boreal_storage_read_hedges_total",
        "Reads for which a second node was asked because the first took unusually long.",
        ("kind",),
        (((kind,), path.hedges.spent) for kind, path in paths.items() if path.hedges),
    )
    yield gauges(
        "boreal_storage_read_latency_seconds",
        "How long a node takes to answer a read of one page, smoothed; 0: it was not asked yet.",
        ("node",),
        _latencies(fleet.page_reads, list(fleet.members)),
    )


def _latencies(path: ReadPath, nodes: list[NodeName]) -> Iterator[tuple[tuple[str], float]]:
    for node in nodes:
        yield (node,), path.health(node).latency_s


def writer_metrics(shipper: Shipper, lease: Lease, pgmrpl: Lsn) -> Iterator[Metric]:
    """Metrics of log shipping and the lease."""
    yield histogram(
        "boreal_commit_latency_seconds",
        "How long log took from its arrival at the agent until it was durable on a write quorum: "
        "what a commit waits for.",
        shipper.durability,
    )
    yield gauge(
        "boreal_writer_log_end_bytes", "How far PostgreSQL has handed out its log.", shipper.end
    )
    yield gauge(
        "boreal_writer_backlog_bytes",
        "Log that waits for a write quorum.",
        max(0, shipper.end - shipper.vdl),
    )
    yield gauge(
        "boreal_writer_backlog_limit_bytes",
        "With so much waiting no more log is taken from PostgreSQL.",
        shipper.window_bytes,
    )
    yield gauge(
        "boreal_writer_lease_held",
        "1 while the writer may serve clients: enough storage nodes answered lately.",
        lease.held(time.monotonic),
    )
    yield gauge(
        "boreal_writer_pgmrpl_bytes",
        "Nobody will ask storage for anything below this position; 0: not known yet.",
        pgmrpl,
    )
    yield histogram(
        "boreal_append_bytes",
        "Log in each append that was sent to a storage node.",
        shipper.batch_bytes,
    )
    yield from _link_metrics(shipper)


def _link_metrics(shipper: Shipper) -> Iterator[Metric]:
    links, vdl = shipper.links, shipper.vdl
    yield gauges(
        "boreal_link_state",
        "1 for the state of the writer's connection to a storage node.",
        ("node", "state"),
        (((link.node, each.value), each is link.state) for link in links for each in LinkState),
    )
    yield histograms(
        "boreal_link_ack_seconds",
        "How long a storage node took to acknowledge an append with log.",
        ("node",),
        (((link.node,), link.acks) for link in links),
    )
    yield gauges(
        "boreal_link_scl_bytes",
        "How far a storage node has the log, as it acknowledged.",
        ("node",),
        (((link.node,), link.scl) for link in links),
    )
    yield gauges(
        "boreal_link_lag_bytes",
        "Durable log that a storage node lacks.",
        ("node",),
        (((link.node,), max(0, vdl - link.scl)) for link in links),
    )
    yield counters(
        "boreal_link_shipped_bytes_total",
        "Log sent to a storage node.",
        ("node",),
        (((link.node,), link.shipped_bytes) for link in links),
    )
    yield counters(
        "boreal_link_appends_total",
        "Appends with log sent to a storage node.",
        ("node",),
        (((link.node,), link.batches) for link in links),
    )


def follower_metrics(followers: Sequence[FollowerStatus], vdl: Lsn) -> Iterator[Metric]:
    """Replica lag as the writer sees it."""
    yield gauges(
        "boreal_follower_lag_bytes",
        "Durable log that a reader, which follows this writer, has not replayed as it said last.",
        ("reader",),
        (((each.instance,), max(0, vdl - each.replay)) for each in followers),
    )
    yield gauges(
        "boreal_follower_lag_seconds",
        "How long the oldest log that such a reader received waits there to be replayed.",
        ("reader",),
        (((each.instance,), each.lag_us / 1e6) for each in followers),
    )
