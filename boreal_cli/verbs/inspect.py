"""The verbs that look at a cluster and change nothing: status, events, verify."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.errors import BadUsage
from boreal.names import is_storage_node
from boreal_cli.common import cluster_option, place_of, remote_place
from boreal_cli.table import room, show

if TYPE_CHECKING:
    from boreal.rpc.generated import control_pb2


@click.command()
@cluster_option
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option(
    "--watch", is_flag=True, help="Refresh the status every second, and show events as they occur."
)
def status(data_dir: Path, as_json: bool, watch: bool) -> None:
    """Show each process of a cluster with its role, state and WAL position.

    \b
    The output uses these terms:
      LSN          log sequence number: a position in the WAL, in bytes
      VDL          volume durable LSN: four of the six storage nodes have the
                   WAL up to this position
      SCL          segment complete LSN: one storage node has the WAL up to this
                   position, without gaps
      epoch        a number that rises with each new writer
      lag          how far an instance or a storage node is behind the VDL
      not indexed  WAL that a storage node has stored but cannot yet use to
                   build pages
      log kept     the amount of WAL on a storage node's disk
      ack ms       how long a storage node takes to acknowledge a WAL write

    \b
    Examples:
      boreal status
      boreal status --cluster staging --watch

    \b
    --json prints one object:
      data_dir   the cluster's directory; null with --control
      engine     postgres or mysql
      control    name, process, pid, address, answers
      endpoints  name, process, pid; writer and reader, each with its address
                 and the instances that it points to
      replicator name, process, pid; null if a local fleet has none
      warehouse  the same fields as replicator
      proxies    for each RDS proxy of the fleet: name (its id), identifier,
                 process, pid, cluster, addresses; null with --control
      backup     retention_days, windows and gaps (from, to), lag_bytes (not
                 archived yet), size_bytes, error; null without a backup
      restore    step, done_bytes, total_bytes, error, failed; null unless the
                 volume is being restored
      global     name, region, role, primary_region; null unless it is a member
                 of a global cluster
      volume     id, ready, epoch, vdl
      writer     the instance that most recently became the writer, or null
      storage    for each node: name, zone, process, pid, alive, silent_ms,
                 promised_epoch, scl, lag_bytes (behind the VDL), indexed_lsn,
                 indexed_lag_bytes (behind its SCL), failure, disk_full,
                 free_bytes
      compute    for each instance: name, identifier (as chosen in the AWS API,
                 else the name), role, zone, tier, process, pid, address,
                 alive, silent_ms, state, takes_clients, cut_off, epoch, incarnation,
                 vdl, flush_lsn, received_lsn, replay_lsn, lag_bytes and
                 lag_ms (of readers, behind the VDL), bundle_end_lsn,
                 timeline, postgres_pid, postgres_port, shipped_bytes,
                 rpo_blocked (commits wait for a secondary), draining (a reader
                 that auto scaling is about to remove), refuses_writes (storage
                 is full),
                 links (node, state, scl, ack_latency_us), and postgres or
                 mysql (version, origin). postgres_pid and postgres_port are
                 the server's, whatever the engine
    `process` is running, paused, dead or stopped, or null for a remote process.
    LSNs are strings in PostgreSQL's format. A value that is not known, for
    example while the control plane is down, is null.
    """
    import asyncio
    from contextlib import suppress

    from boreal.operations import status as found

    if watch:
        from boreal_cli.watch import watch as run

        with suppress(KeyboardInterrupt):
            asyncio.run(run(lambda: place_of(data_dir)))
        return
    report = found.to_json(asyncio.run(found.gather(place_of(data_dir))))
    if as_json:
        import json

        click.echo(json.dumps(report, indent=2))
    else:
        from boreal_cli.status_view import to_lines

        show(to_lines(report, room()))


@click.command()
@cluster_option
@click.option(
    "--follow", "-f", is_flag=True, help="Keep running, and print new events as they occur."
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print each event as a JSON object on its own line."
)
def events(data_dir: Path, follow: bool, as_json: bool) -> None:
    """List a cluster's events, such as failovers, lost instances and failed backups.

    \b
    Examples:
      boreal events --follow
    """
    import asyncio
    from contextlib import suppress

    from boreal_cli import events as happened

    place = place_of(data_dir)

    def tell(event: control_pb2.Event) -> None:
        if as_json:
            click.echo(happened.to_json(event))
        else:
            show([happened.to_line(event)])

    last = asyncio.run(happened.show(place, tell))
    if follow:
        with suppress(KeyboardInterrupt):
            asyncio.run(happened.follow(place, last, tell))


@click.command()
@cluster_option
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NAME",
    help="Check only this storage node, and skip the readers. You can repeat this option.",
)
@click.option(
    "--no-readers", is_flag=True, help="Do not compare the readers' rows with the writer's."
)
@click.option(
    "--offline",
    metavar="NAME|DIR",
    help="Instead of comparing, check every page and WAL record in the files of a stopped "
    "storage node. Give the node's name or its directory.",
)
@click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="With --offline, decrypt the node's files with the master key in this file.  "
    "[default: the fleet's master key]",
)
def verify(
    data_dir: Path,
    nodes: tuple[str, ...],
    no_readers: bool,
    offline: str | None,
    master_key: Path | None,
) -> None:
    """Check that the storage nodes' pages match the database server's.

    The command compares every page that the storage nodes build from the WAL with the server's own
    copy. It also compares the storage nodes with each other, and each reader's rows with the
    writer's. It reports each page or table that differs, and fails if it finds any. See
    `boreal docs durability`.

    \b
    Examples:
      boreal verify
      boreal verify --offline sn-3
    """
    import asyncio

    from rich.console import Console

    from boreal.operations.pausing import resumed
    from boreal_cli.verify import check_verifiable, verify_offline
    from boreal_cli.verify import verify as run

    if offline is not None:
        if is_storage_node(offline) and remote_place():
            raise BadUsage(
                "--offline reads the node's files. Stop the node, and run `boreal verify --offline "
                "/var/lib/boreal/data` in a container that has its volume"
            )
        sys.exit(verify_offline(data_dir, offline, master_key))
    check_verifiable(place_of(data_dir), nodes)

    async def differs() -> bool:
        async with resumed(place_of(data_dir)):
            readers = not (no_readers or nodes)
            return bool(await run(place_of(data_dir), nodes, Console(), readers=readers))

    if asyncio.run(differs()):
        sys.exit(1)
