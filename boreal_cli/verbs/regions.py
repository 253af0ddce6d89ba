"""`boreal global`: links between regions, and the global clusters that span them."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.model.capacity import CapacityRange
from boreal.model.regions import display_name, display_region
from boreal.names import FIRST, MAX_INSTANCES
from boreal_cli.capacity_options import capacity_option
from boreal_cli.common import Verbs, agrees, data_dir_option, not_empty, place_of
from boreal_cli.regions.options import region_name, round_trip_option
from boreal_cli.verbs.clusters import port_option

_NAME = click.argument("name", required=False, callback=not_empty)
_TO = click.option(
    "--to",
    metavar="REGION",
    callback=region_name,
    help="The new primary.  [default: this region if it is a secondary, else the only secondary]",
)


@click.group("global", cls=Verbs)
def global_() -> None:
    """Global Database: link regions, add secondaries, switch over, fail over.

    A region is a fleet. The quickest start is `boreal up --region NAME --secondary-of DIR`.
    Where a command takes NAME, a global cluster's, you can leave it out if there is only one.
    """


@global_.command()
@data_dir_option
@_NAME
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
def status(data_dir: Path, name: str | None, as_json: bool) -> None:
    """Show each member's role, lag and endpoints, and the links.

    If this region is down, a linked one on this machine is asked. The connection strings of
    local fleets have the master password.

    \b
    --json prints one object:
      region, data_dir  of the region that answered
      links             region, address, round_trip_ms, reachable, error, data_dir
      global_clusters   name, engine, encrypted, primary, term, change (kind,
                        from, to), members
      each member       region, cluster, role, stage, reachable, connected,
                        durable_lsn, lag_bytes, lag_ms, reported_at, error,
                        instances (name, writer, serving), endpoints (global,
                        reader; null where they are not known)
    `stage` is primary, seeding, following, rejoining, reseeding or unknown.
    """
    import asyncio
    import json

    from boreal.operations.regions import links
    from boreal_cli.regions import status_view
    from boreal_cli.regions.status import gather
    from boreal_cli.table import room, show

    report = asyncio.run(gather(links.running(place_of(data_dir)), name or ""))
    if as_json:
        click.echo(json.dumps(report, indent=2))
    else:
        show(status_view.to_lines(report, room()))


@global_.command()
@data_dir_option
@_NAME
@_TO
def switchover(data_dir: Path, name: str | None, to: str | None) -> None:
    """Make a secondary the primary, losing nothing. Both regions must answer."""
    import asyncio

    from boreal.operations.interrupt import on_interrupt
    from boreal_cli.regions import role_changes

    place, state, target = asyncio.run(role_changes.plan(place_of(data_dir), name, to))
    with on_interrupt(lambda: "interrupted. It goes on or is undone; see `boreal global status`"):
        click.echo(asyncio.run(role_changes.switch_over(place, state, target)))


@global_.command()
@data_dir_option
@_NAME
@_TO
@click.option("--allow-data-loss", is_flag=True, help="Do not ask; for scripts.")
def failover(data_dir: Path, name: str | None, to: str | None, allow_data_loss: bool) -> None:
    """Make a secondary the primary after the primary region is lost. Asks first.

    Commits that have not reached the secondary are missing afterwards. The former primary keeps
    them as a snapshot when it comes back.
    """
    import asyncio

    from boreal.operations.interrupt import on_interrupt
    from boreal_cli.regions import role_changes

    place, state, target = asyncio.run(role_changes.plan(place_of(data_dir), name, to, to or ""))
    if not allow_data_loss:
        click.echo(role_changes.risk(state, target))
        if not agrees(f"Fail over to {target}?"):
            raise BadUsage("nothing was changed; answer y, or say --allow-data-loss in a script")
    with on_interrupt(lambda: "interrupted. It may go on; see `boreal global status`"):
        click.echo(asyncio.run(role_changes.fail_over(place, state, target)))


@global_.command()
@data_dir_option
@click.argument(
    "others",
    nargs=-1,
    required=True,
    metavar="DIR|INVITATION...",
    type=click.Path(path_type=Path, exists=True),
)
@round_trip_option
def link(data_dir: Path, others: tuple[Path, ...], round_trip_ms: int | None) -> None:
    """Make regions trust each other, at their replication ports only.

    Fleets on this machine are named by their directories, and all pairs are linked. A region
    elsewhere is named by its invitation, and must be given this one's in turn. Run it again to
    change the round trip or an address.
    """
    import asyncio

    from boreal.operations.aws import serve_if_used
    from boreal.operations.printable import printable
    from boreal.operations.regions import links
    from boreal_cli.regions import invitations
    from boreal_cli.summary import Terminal

    place = place_of(data_dir)
    received = [invitations.read(each) for each in others if not each.is_dir()]
    fleets = [cluster.load(cluster.fleet_of(each.absolute())) for each in others if each.is_dir()]
    links.check_running(place)
    if fleets:
        if not isinstance(place, cluster.ClusterConfig):
            raise BadUsage("with --control, name the other region by its `boreal global invite`")
        asyncio.run(links.link_all([place, *fleets], round_trip_ms, Terminal()))
        serve_if_used(cluster.load(place.fleet.directory))
    for invitation in received:
        for each in (place, *fleets):
            asyncio.run(links.accept(each, invitation, round_trip_ms))
        if problem := asyncio.run(links.unreachable(place, links.NEW_LINK_S, [invitation.region])):
            click.echo(
                f"{invitation.region} is trusted, and does not answer yet. It needs this region's "
                f"invitation too, and must be reachable at {printable(invitation.address)}\n"
                f"  ({problem})"
            )
        else:
            click.echo(f"linked with {invitation.region}, which answers")


@global_.command()
@data_dir_option
@click.option(
    "--address",
    metavar="HOST:PORT",
    help="Where other machines reach this region's replication port.  [default: as before]",
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help="Where that port listens, if a router or a proxy is in between.  [default: --address]",
)
def invite(data_dir: Path, address: str | None, listen: str | None) -> None:
    """Print this region's invitation, for `boreal global link` on another machine.

    It has the region's name, address and CA certificate, and no secret.
    """
    import asyncio

    from boreal_cli.regions import invitations
    from boreal_cli.summary import Terminal

    made = invitations.make(place_of(data_dir), address, listen, Terminal(err=True))
    click.echo(invitations.to_text(asyncio.run(made)))


@global_.command()
@data_dir_option
@click.argument("region", callback=region_name)
def unlink(data_dir: Path, region: str) -> None:
    """Stop trusting a region that shares no global cluster with this one."""
    import asyncio

    from boreal.operations.regions import links
    from boreal_cli.summary import Terminal

    asyncio.run(links.unlink(place_of(data_dir), region, Terminal()))


@global_.command()
@data_dir_option
@_NAME
@click.option(
    "--cluster",
    "primary",
    default=FIRST,
    metavar="NAME",
    callback=not_empty,
    help="Its primary, a cluster of this region.  [default: the first one]",
)
def create(data_dir: Path, name: str | None, primary: str) -> None:
    """Make a cluster the primary of a new global cluster, by default named CLUSTER-global."""
    import asyncio

    from boreal_cli.regions import members

    record = asyncio.run(members.create(place_of(data_dir), name, primary))
    click.echo(
        f"{primary} in {record.primary} is the primary of {record.name}. In a linked region, "
        f"`boreal global add {record.name}` adds a secondary"
    )


@global_.command()
@data_dir_option
@_NAME
@click.option(
    "--cluster",
    "secondary",
    metavar="NAME",
    callback=not_empty,
    help="The new cluster's name.  [default: the global cluster's]",
)
@click.option(
    "--readers",
    type=click.IntRange(0, MAX_INSTANCES),
    help="How many instances it has; with 0 it is headless.  [default: 1]",
)
@port_option
@capacity_option()
def add(
    data_dir: Path,
    name: str | None,
    secondary: str | None,
    readers: int | None,
    port: int | None,
    capacity: CapacityRange | None,
) -> None:
    """Add a secondary in this region; return when its readers serve."""
    from boreal.client.capacity import change_range
    from boreal.rpc.generated.catalog_pb2 import ClusterSpec
    from boreal_cli.regions import members
    from boreal_cli.summary import Terminal

    spec = ClusterSpec(name=secondary or "", port=port or 0, port_at_localhost=bool(port))
    change_range(spec, capacity)
    click.echo(members.add(place_of(data_dir), name, spec, readers, Terminal()))


@global_.command()
@data_dir_option
@_NAME
@click.option("--region", metavar="REGION", help="The member's.  [default: this one]")
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
def detach(data_dir: Path, name: str | None, region: str | None, yes: bool) -> None:
    """Make a member a writable cluster of its own, for good. Asks first.

    It also removes a member whose region is lost. The primary goes last.
    """
    import asyncio

    from boreal.operations.regions import links
    from boreal_cli.regions import members
    from boreal_cli.summary import Terminal

    place = place_of(data_dir)
    links.check_running(place)
    here, state = asyncio.run(members.chosen(place, name))
    member = members.member_of(state.record, region or here)
    where, source = display_region(state.record, member.region), display_name(state.record)
    question = f"Detach {member.cluster} in {where} from {source}, for good?"
    if not yes and not agrees(question):
        raise BadUsage("nothing was detached; answer y, or say --yes in a script")
    asyncio.run(members.detach(place, state.record, member.region, Terminal()))


@global_.command()
@data_dir_option
@_NAME
def delete(data_dir: Path, name: str | None) -> None:
    """Delete a global cluster that has no secondaries. Its primary stays, with its data."""
    import asyncio

    from boreal.operations.regions import links
    from boreal_cli.regions import members

    place = place_of(data_dir)
    links.check_running(place)
    record = asyncio.run(members.chosen(place, name))[1].record
    asyncio.run(members.delete(place, record))
    click.echo(f"deleted the global cluster {record.name}")


@global_.command()
@data_dir_option
def certificates(data_dir: Path) -> None:
    """Print the CA certificates of this region and the linked ones, for clients' sslrootcert.

    Through the global endpoint a client sees the certificate of whichever region is the primary.
    """
    import asyncio

    from boreal.operations.regions import links

    click.echo(asyncio.run(links.authorities(links.running(place_of(data_dir)))), nl=False)
