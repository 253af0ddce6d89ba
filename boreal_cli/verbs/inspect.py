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
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
@click.option("--watch", is_flag=True, help="Show it again every second, and what happens.")
def status(data_dir: Path, as_json: bool, watch: bool) -> None:
    """Who is there, in which role, and how far each one is.

    \b
    LSN          a position in the log, in bytes
    VDL          up to here the log is on four of six storage nodes
    SCL          up to here one node has all of it
    epoch        the number of the writer's reign
    lag          how much durable log an instance or a node lacks
    not indexed  log that a node has and cannot make pages of yet
    log kept     log on its disk; `ack ms`: how long it takes to store some

    \b
    --json prints one object:
      data_dir   the cluster's directory; null with --control
      engine     postgres or mysql
      control    name, process, pid, address, answers
      endpoints  name, process, pid; writer and reader, each with its address
                 and the instances it leads to
      replicator name, process, pid; null if a local fleet has none
      warehouse  likewise
      proxies    for each RDS proxy of the fleet: name (its id), identifier,
                 process, pid, cluster, addresses; null with --control
      backup     retention_days, windows and gaps (from, to), lag_bytes (not
                 archived yet), size_bytes, error; null without a backup
      restore    step, done_bytes, total_bytes, error, failed; null unless the
                 volume is being restored
      global     name, region, role, primary_region; null unless it is a member
                 of a global cluster
      volume     id, ready, epoch, vdl
      writer     the name of the instance appointed last, or null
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
    `process` is running, paused, dead or stopped; null of another machine's.
    LSNs are text as PostgreSQL writes them. What is not known, as when the
    control plane is down, is null.
    """
    import asyncio
    from contextlib import suppress

    from boreal_cli import status as found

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
@click.option("--follow", "-f", is_flag=True, help="Go on with what happens.")
@click.option("--json", "as_json", is_flag=True, help="One object a line, for programs.")
def events(data_dir: Path, follow: bool, as_json: bool) -> None:
    """List what happened: failovers with their durations, lost instances, backups that fail."""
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
@click.option("--node", "nodes", multiple=True, metavar="NAME", help="Only this storage node.")
@click.option("--no-readers", is_flag=True, help="Do not compare the readers' rows.")
@click.option(
    "--offline",
    metavar="NAME|DIR",
    help="Check the files of this stopped storage node instead, page by page, record by record.",
)
@click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="The key of an encrypted storage node, with --offline.  [default: the cluster's]",
)
def verify(
    data_dir: Path,
    nodes: tuple[str, ...],
    no_readers: bool,
    offline: str | None,
    master_key: Path | None,
) -> None:
    """Compare every page that storage materializes with the database server's own.

    Every storage node is compared with its peers, too, and every reader's rows with the writer's.
    Names each page or table that differs, and fails if there is any.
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
