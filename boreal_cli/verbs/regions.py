"""`boreal global`: links between regions, and the global clusters that span them."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import not_empty
from boreal.command_line.groups import Verbs
from boreal.command_line.new_cluster_options import port_option
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.model.capacity import CapacityRange
from boreal.model.regions import display_name, display_region
from boreal.names import FIRST, MAX_INSTANCES
from boreal.system.advice import advice
from boreal_cli.common import agree_to_slot_loss, agrees, data_dir_option, place_of
from boreal_cli.regions.options import region_name, round_trip_option

_NAME = click.argument("name", required=False, callback=not_empty)
_TO = click.option(
    "--to",
    metavar="REGION",
    callback=region_name,
    help="Promote the secondary in this region.  [default: this region if it is a secondary, "
    "otherwise the only secondary]",
)


@click.group("global", cls=Verbs)
def global_() -> None:
    """Replicate a cluster to other regions, as Aurora Global Database does.

    Each region is a separate fleet. A global cluster consists of a primary cluster, which accepts
    writes, and read-only secondary clusters in linked regions. The quickest way to create one is
    `boreal up --secondary-of`. See `boreal docs global`.

    \b
    Examples:
      boreal up --data-dir east --region us-east-2
      boreal up --data-dir west --region us-west-2 --secondary-of east
      boreal global status --data-dir east
    """


@global_.command()
@data_dir_option
@_NAME
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def status(data_dir: Path, name: str | None, as_json: bool) -> None:
    """Show each member's role, lag and endpoints, and the links between regions.

    NAME selects one global cluster; without it, all are shown. If this region is down, the command
    queries a linked region on this machine. For local fleets, the connection strings in the output
    contain the master password.

    \b
    Examples:
      boreal global status

    \b
    --json prints one object:
      region, data_dir  the region that answered, and its directory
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
@click.option("--yes", is_flag=True, help="Drop logical replication slots without asking.")
def switchover(data_dir: Path, name: str | None, to: str | None, yes: bool) -> None:
    """Promote a secondary to be the primary, without losing any commit.

    Both regions must be reachable. The former primary becomes a secondary. Its logical replication
    slots are dropped, so the command asks first if there are any. NAME is the global cluster, and
    can be omitted if there is only one.

    \b
    Examples:
      boreal global switchover --to us-west-2
    """
    import asyncio

    from boreal.operations import logical_slots
    from boreal.operations.interrupt import on_interrupt
    from boreal_cli.regions import role_changes

    place, state, target = asyncio.run(role_changes.plan(place_of(data_dir), name, to))
    if not yes:
        agree_to_slot_loss("A switchover", asyncio.run(logical_slots.of_primary(place, state)))
    with on_interrupt(
        lambda: (
            "interrupted. The switchover will finish or be rolled back; see `boreal global status`"
        )
    ):
        click.echo(asyncio.run(role_changes.switch_over(place, state, target)))


@global_.command()
@data_dir_option
@_NAME
@_TO
@click.option(
    "--allow-data-loss",
    is_flag=True,
    help="Accept the possible loss of commits, and that of logical replication slots, without "
    "asking for confirmation.",
)
def failover(data_dir: Path, name: str | None, to: str | None, allow_data_loss: bool) -> None:
    """Promote a secondary after the primary region has been lost.

    Commits that had not reached the secondary are missing afterwards, so the command asks for
    confirmation. When the former primary comes back, it keeps those commits in a snapshot. NAME is
    the global cluster, and can be omitted if there is only one.

    \b
    Examples:
      boreal global failover --data-dir west --to us-west-2
    """
    import asyncio

    from boreal.operations.interrupt import on_interrupt
    from boreal_cli.regions import role_changes

    place, state, target = asyncio.run(role_changes.plan(place_of(data_dir), name, to, to or ""))
    if not allow_data_loss:
        click.echo(role_changes.risk(state, target))
        if not agrees(f"Fail over to {target}?"):
            raise BadUsage("nothing was changed; answer y, or say --allow-data-loss in a script")
    with on_interrupt(
        lambda: "interrupted. The failover may still finish; see `boreal global status`"
    ):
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
    """Link this region with others, so that they can replicate to each other.

    Linked regions trust each other's certificates, on their replication ports only. DIR is the data
    directory of a fleet on this machine; all the fleets that you name are linked with each other.
    INVITATION is a file with the output of `boreal global invite` in a remote region, which must
    also be linked with this region's invitation.

    Run the command again to change the round-trip time or an address.

    \b
    Examples:
      boreal global link --data-dir east west --round-trip 80ms
      boreal global link invitation.json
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
    help="Give the address at which other machines reach this region's replication port.  "
    "[default: the previous value]",
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help="Listen on this address instead, if a router or a proxy forwards --address to it.  "
    "[default: the value of --address]",
)
def invite(data_dir: Path, address: str | None, listen: str | None) -> None:
    """Print an invitation with which a region on another machine can link to this one.

    The invitation contains this region's name, address and CA certificate, and no secrets. Pass it
    to `boreal global link` on the other machine.

    \b
    Examples:
      boreal global invite --address 10.0.0.5:7400 > invitation.json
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
    """Remove the link to another region, and stop trusting its certificates.

    REGION is the name of that region. It must not share a global cluster with this one.

    \b
    Examples:
      boreal global unlink us-west-2
    """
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
    help="Use this cluster of the region as the primary.  [default: main, the first cluster]",
)
def create(data_dir: Path, name: str | None, primary: str) -> None:
    """Create a global cluster, with an existing cluster as its primary.

    NAME is the name of the global cluster. The default is the primary's name followed by -global.

    \b
    Examples:
      boreal global create shop-global --cluster shop
    """
    import asyncio

    from boreal_cli.regions import members

    record = asyncio.run(members.create(place_of(data_dir), name, primary))
    click.echo(
        advice(
            f"{primary} in {record.primary} is the primary of {record.name}. In a linked region, "
            f"`boreal global add {record.name}` adds a secondary"
        )
    )


@global_.command()
@data_dir_option
@_NAME
@click.option(
    "--cluster",
    "secondary",
    metavar="NAME",
    callback=not_empty,
    help="Give the secondary cluster this name.  [default: the global cluster's name]",
)
@click.option(
    "--readers",
    type=click.IntRange(0, MAX_INSTANCES),
    help="Start this many readers. With 0 the secondary is headless: it has storage but no "
    "instances.  [default: 1]",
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
    """Add a secondary cluster in this region to a global cluster.

    NAME is the global cluster, and can be omitted if there is only one. The command returns when
    the secondary's readers accept connections.

    \b
    Examples:
      boreal global add shop-global --data-dir west --readers 2
    """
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
@click.option(
    "--region", metavar="REGION", help="Detach the member in this region.  [default: this region]"
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def detach(data_dir: Path, name: str | None, region: str | None, yes: bool) -> None:
    """Remove a member from a global cluster, and make it an independent, writable cluster.

    This cannot be undone, so the command asks for confirmation. It also works for a member whose
    region is lost. The primary can be detached only after all secondaries. NAME is the global
    cluster, and can be omitted if there is only one.

    \b
    Examples:
      boreal global detach --region us-west-2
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
    """Delete a global cluster that has no secondaries.

    Its primary remains as an ordinary cluster, with all its data. NAME is the global cluster, and
    can be omitted if there is only one.

    \b
    Examples:
      boreal global delete shop-global
    """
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
    """Print the CA certificates of this region and of all linked regions.

    Use the output as sslrootcert for clients of the global endpoint, because they receive the
    certificate of whichever region is currently the primary.

    \b
    Examples:
      boreal global certificates > regions.crt
    """
    import asyncio

    from boreal.operations.regions import links

    click.echo(asyncio.run(links.authorities(links.running(place_of(data_dir)))), nl=False)
