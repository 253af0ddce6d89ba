"""Carries out `boreal verify`: compares the storage nodes' pages and the readers' rows with the
writer's.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table
from rich.text import Text

from boreal.client.control import ControlClient, Place, connect
from boreal.engines import MYSQL
from boreal.errors import BadUsage, Internal, NotWriter
from boreal.local.cluster import ClusterConfig, load, where_option
from boreal.local.command_lines import key_option
from boreal.names import FIRST, is_storage_node
from boreal.operations import current
from boreal.operations.regions.membership import is_secondary
from boreal.operations.running import check_running
from boreal.operations.storage import listing
from boreal.rpc.generated import compute_pb2
from boreal.system.advice import advice
from boreal.types import Fork, format_lsn
from boreal_cli.reader_rows import ReaderComparison, Totals, instance_logins
from boreal_cli.remote.addresses import entry_of
from boreal_launcher import AS_MODULE

_BETWEEN_NODES = "compared between nodes only"
_UNKNOWN = "The pages that were not compared are not necessarily damaged."
_INCOMPLETE = (
    "INCOMPLETE: not all of the readers' rows were compared; the reasons are above. --no-readers "
    "compares only the pages."
)
_NODE_REMEDY = (
    "`boreal status` shows which storage nodes are away or behind; once they are back, run "
    "`boreal verify` again."
)
_DATABASE_REMEDY = (
    "A database's catalogs could not be read, for the reason above; once that is fixed, run "
    "`boreal verify` again."
)


def check_verifiable(place: Place, nodes: Sequence[str]) -> None:
    """Raise BadUsage if the cluster is a secondary, or one of the storage nodes is unknown."""
    if isinstance(place, ClusterConfig):
        secondary = current.load(place.data_dir).secondary
        fleet = where_option(place.fleet.directory)
        for node in nodes:
            place.fleet.storage_node(node)
    else:
        entry = asyncio.run(entry_of(place))
        secondary, fleet = is_secondary(entry), ""
        check_running(place, entry)
        asyncio.run(_check_nodes(place, nodes))
    if secondary:
        raise BadUsage(
            "a secondary has no writer to compare pages with. Verify a clone of it: `boreal clone"
            f"{fleet} check --from {place.name or FIRST}`, then `boreal verify{fleet} --cluster "
            "check`"
        )


async def _check_nodes(place: Place, nodes: Sequence[str]) -> None:
    async with connect(place) as control:
        found = await listing.fetch(control, place)
    for node in nodes:
        listing.named(found, node)


async def _writer(remote: ControlClient, place: Place) -> compute_pb2.ComputeStatus:
    try:
        return await remote.writer()
    except NotWriter as error:
        if isinstance(place, ClusterConfig) and place.is_down():
            raise NotWriter(f"{error.message}; {place.down_message}") from None
        raise


async def verify(place: Place, nodes: Sequence[str], console: Console, *, readers: bool) -> int:
    """Verify a cluster's pages and rows, and print the results.

    Return the number of pages and tables that differ or could not be compared.
    """
    began = time.monotonic()
    summary: compute_pb2.VerifySummary | None = None
    remedies: set[str] = set()
    engine = (
        place.engine if isinstance(place, ClusterConfig) else (await entry_of(place)).spec.engine
    )
    logins = await instance_logins(place) if readers else {}
    async with connect(place) as remote:
        writer = await _writer(remote, place)
        with _progress(console) as progress:
            task = progress.add_task("pages", total=None)
            async for event in remote.verify(writer, nodes):
                match event.WhichOneof("event"):
                    case "progress":
                        done, total = event.progress.pages_done, event.progress.pages_total
                        progress.update(task, completed=done, total=total)
                    case "difference":
                        progress.console.print(Text(_difference(event.difference, engine), "red"))
                    case "not_compared":
                        progress.console.print(
                            Text(_not_compared(event.not_compared, engine), "yellow")
                        )
                        remedies.add(
                            advice(_NODE_REMEDY if event.not_compared.node else _DATABASE_REMEDY)
                        )
                    case "summary":
                        summary = event.summary
        if summary is None:
            raise Internal("the writer ended the comparison without a result")
        table, rows = _totals(summary, engine, time.monotonic() - began), Totals()
        if logins:
            with console.status("the readers' rows"):
                rows = await ReaderComparison(place, logins, remote, writer.instance, console).run()
            _add_reader_totals(table, rows)
    console.print(table)
    if summary.not_compared:
        console.print(_UNKNOWN, *sorted(remedies), style="yellow")
    if rows.left_out:
        console.print(_INCOMPLETE, style="bold yellow", soft_wrap=True)
    return summary.differences + summary.not_compared + rows.different + rows.left_out


def _progress(console: Console) -> Progress:
    return Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        console=console,
        transient=True,
    )


def _difference(page: compute_pb2.PageDifference, engine: str) -> str:
    if not page.relation:
        return f"{page.node}: {page.reason}"
    name = _name(page.database, page.relation, engine)
    fork = "" if engine == MYSQL else f" {Fork(page.fork.fork).name.lower()} fork"
    return f"{page.node}: {name}{fork}, block {page.block} differs: {page.reason}"


def _name(database: str, relation: str, engine: str) -> str:
    if not database:
        return f"(orphan) {relation}"
    return relation if engine == MYSQL else f"{database}.{relation}"


def _not_compared(skipped: compute_pb2.NotCompared, engine: str) -> str:
    if not skipped.relation:
        return f"{skipped.node or skipped.database}: {skipped.reason}"
    name = _name(skipped.database, skipped.relation, engine)
    which = f"{name}, {skipped.blocks} blocks from {skipped.first_block} on"
    return f"{skipped.node}: {which} not compared: {skipped.reason}"


def _totals(summary: compute_pb2.VerifySummary, engine: str, seconds: float) -> Table:
    rate = summary.pages / max(seconds, 0.001)
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_column(justify="right")
    table.add_column()
    table.add_row(f"{summary.databases}", "databases")
    table.add_row(f"{summary.relations}", "files" if engine == MYSQL else "relations")
    orphans = "removed files in storage" if engine == MYSQL else "forks that no catalog names"
    table.add_row(
        f"{summary.orphans}", f"{orphans}, {summary.orphan_pages} pages: {_BETWEEN_NODES}"
    )
    table.add_row(f"{summary.pages}", f"pages compared as of {format_lsn(summary.lsn)}")
    if engine == MYSQL:
        table.add_row(f"{summary.local_pages}", "of them equal to MySQL's cached copy")
        table.add_row(f"{summary.changed_pages}", f"of them being changed: {_BETWEEN_NODES}")
    table.add_row(f"{len(summary.nodes)}", f"storage nodes: {', '.join(summary.nodes)}")
    table.add_row(f"{seconds:.1f}", f"seconds: {rate:,.0f} pages/s on each node")
    sound = "bold yellow" if summary.not_compared else "bold green"
    table.add_row(
        f"{summary.differences}",
        "pages differ",
        style="bold red" if summary.differences else sound,
    )
    if summary.not_compared:
        table.add_row(f"{summary.not_compared}", "not compared, see above", style="bold yellow")
    return table


def _add_reader_totals(table: Table, rows: Totals) -> None:
    table.add_row(f"{len(rows.readers)}", f"readers compared: {', '.join(rows.readers) or 'none'}")
    table.add_row(f"{rows.equal}", "tables on readers equal the writer's")
    sound = "bold yellow" if rows.left_out else "bold green"
    table.add_row(
        f"{rows.different}", "tables differ", style="bold red" if rows.different else sound
    )
    if rows.left_out:
        table.add_row(
            f"{rows.left_out}", "tables or readers left out, see above", style="bold yellow"
        )


def verify_offline(data_dir: Path, place: str, master_key: Path | None = None) -> int:
    """Check a stopped storage node's directory, given by name or path; return the exit code.

    Without `master_key`, the fleet's key is used, also for a directory given by path.
    """
    key: tuple[str, ...] = (f"--master-key={master_key}",) if master_key else ()
    if not key and (data_dir / "cluster.json").exists():
        key = key_option(load(data_dir))
    directory = data_dir / place if is_storage_node(place) else Path(place)
    # A separate process, because only the storage node's code knows its file formats.
    checking = (*AS_MODULE, "storage_node.check", str(directory), *key)
    return subprocess.run(checking, check=False).returncode
