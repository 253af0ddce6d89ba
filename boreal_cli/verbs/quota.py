"""The verb `quota`, which shows or changes the fleet's limits on clusters and snapshots."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.names import CLUSTER_QUOTA, FIRST, MAX_QUOTA, SNAPSHOT_QUOTA
from boreal_cli.common import data_dir_option, place_of

_QUOTA = click.IntRange(1, MAX_QUOTA)


@click.command()
@data_dir_option
@click.option(
    "--clusters",
    type=_QUOTA,
    help=f"Allow this many clusters, including clones. The initial quota is {CLUSTER_QUOTA}.",
)
@click.option(
    "--snapshots",
    type=_QUOTA,
    help="Allow this many snapshots, including the automatic daily ones. The initial quota is "
    f"{SNAPSHOT_QUOTA}.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def quota(data_dir: Path, clusters: int | None, snapshots: int | None, as_json: bool) -> None:
    """Show or change how many clusters and snapshots the fleet may have.

    Lowering a quota does not delete anything. For the resources that each cluster uses, see
    `boreal docs limits`.

    \b
    Examples:
      boreal quota
      boreal quota --clusters 200
    """
    import asyncio
    import json

    from boreal.client.control import connect, of_control_plane
    from boreal.model import quotas
    from boreal.rpc.generated.catalog_pb2 import Quotas

    place, chosen = place_of(data_dir), Quotas(clusters=clusters or 0, snapshots=snapshots or 0)

    async def run() -> dict[str, quotas.Usage]:
        async with connect(place) as control:
            if clusters or snapshots:
                change = control.catalog.update(FIRST, lambda x: x.fleet.quotas.MergeFrom(chosen))
                await of_control_plane(change, place)
            listing = await of_control_plane(control.catalog.listing(), place)
        return quotas.usage(entry.spec for entry in listing.entries)

    found = asyncio.run(run())
    if as_json:
        click.echo(json.dumps({kind: each._asdict() for kind, each in found.items()}, indent=2))
    else:
        for kind, each in found.items():
            click.echo(f"{kind:<10} {each.used} of {each.quota}")
