"""`boreal global`: links between regions, and the global clusters that span them."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.local import cluster
from boreal_cli.common import Verbs, data_dir_option
from boreal_cli.regions.options import round_trip_option


@click.group("global", cls=Verbs)
def global_() -> None:
    """Global Database: link regions, add secondaries, switch over, fail over."""


@global_.command()
@data_dir_option
@click.argument("others", nargs=-1, required=True, type=click.Path(path_type=Path, exists=True))
@round_trip_option
def link(data_dir: Path, others: tuple[Path, ...], round_trip_ms: int | None) -> None:
    """Link this region with others."""
    import asyncio

    from boreal_cli.aws import serve_if_used
    from boreal_cli.regions import links
    from boreal_cli.summary import Terminal

    fleets = [cluster.load(each.absolute()) for each in (data_dir, *others)]
    asyncio.run(links.link_all(fleets, round_trip_ms, Terminal()))
    serve_if_used(cluster.load(data_dir))
