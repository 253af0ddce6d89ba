"""Formats `boreal global status` for the terminal, from its JSON form."""

from __future__ import annotations

from pathlib import Path

from boreal.local.cluster import where_option
from boreal.local.command_lines import listed
from boreal.model.sizes import size
from boreal.names import ENGINE_TITLES
from boreal.operations.printable import printable
from boreal.operations.status import Json
from boreal.system.advice import advice
from boreal_cli.status_view import wrapped
from boreal_cli.table import Cell, Column, Line, line, table

_MEMBER_COLUMNS = (
    Column("region"),
    Column("cluster", spare=3),
    Column("role"),
    Column("state"),
    Column("serving", spare=2),
    Column("durable LSN", spare=1),
    Column("lag", right=True),
    Column("lag ms", right=True),
)
_LINK_COLUMNS = (
    Column("linked with"),
    Column("state"),
    Column("address", spare=2),
    Column("added round trip", spare=1, right=True),
    Column("directory", spare=3),
)


def to_lines(report: Json, width: int) -> list[Line]:
    """Format the whole report: the global clusters, and then the links between regions."""
    lines = [line(Cell("as seen from ", "dim"), report["region"]), line()]
    for each in report["global_clusters"]:
        lines += [*_global_cluster(each, report, width), line()]
    if not report["global_clusters"]:
        lines += [line(advice("no global cluster; `boreal global create` makes one")), line()]
    return [*lines, *_links(report["links"], width)]


def _global_cluster(found: Json, report: Json, width: int) -> list[Line]:
    title = ENGINE_TITLES.get(found["engine"], "no members")
    about = f"   {title}{', encrypted' if found['encrypted'] else ''}"
    name = "Read replicas" if found["read_replicas"] else found["name"]
    lines = [line(Cell(name, "bold"), Cell(about, "dim"))]
    if members := found["members"]:
        lines += table(_MEMBER_COLUMNS, map(_row, members), width)
    problems = [*wrapped(_problems(found), width), *_advice(found, report)]
    for more in (problems, _endpoints(found, report["region"])):
        lines += [line(), *more] if more else []
    return lines


def _row(member: Json) -> tuple[Cell | str, ...]:
    is_primary, lag_ms = member["role"] == "primary", member["lag_ms"]
    serving = listed([each["name"] for each in member["instances"] if each["serving"]])
    lag = (size(member["lag_bytes"]), "-" if lag_ms is None else f"{lag_ms:,.0f}")
    return (
        member["region"],
        member["cluster"],
        Cell(member["role"], "bold green" if is_primary else ""),
        _state(member),
        (serving or ("-" if member["instances"] else "headless")) if member["reachable"] else "-",
        member["durable_lsn"] or "-",
        *(("", "") if is_primary else lag),
    )


def _state(member: Json) -> Cell:
    if not member["reachable"]:
        return Cell("unreachable", "bold red")
    if member["role"] == "primary":
        writes = any(each["writer"] and each["serving"] for each in member["instances"])
        return Cell("takes writes", "green") if writes else Cell("no writer", "yellow")
    if member["stage"] != "following":
        return Cell(member["stage"], "yellow")
    return Cell("following", "green") if member["connected"] else Cell("disconnected", "yellow")


def _problems(found: Json) -> list[tuple[str, str]]:
    """The messages, with their styles, about a global cluster's errors and its role change.

    Why a region does not answer is left out, since that is shown with its link.
    """
    alive = {each["region"]: each["error"] for each in found["members"] if each["reachable"]}
    errors = alive if found["primary"] in alive else {}
    problems = [(f"{region}: {error}", "red") for region, error in errors.items() if error]
    if change := found["change"]:
        text = f"a {change['kind']} from {change['from']} to {change['to']} is under way"
        problems.append((text, "yellow"))
    return problems


def _advice(found: Json, report: Json) -> list[Line]:
    alive = [each["region"] for each in found["members"] if each["reachable"]]
    change = found["change"]
    is_failing_over = change and change["kind"] == "failover" and change["to"] in alive
    if is_failing_over or not alive or found["primary"] in alive:
        return []
    where = where_option(Path(report["data_dir"])) if report["data_dir"] else ""
    target = report["region"] if report["region"] in alive else alive[0]
    text = "The primary region does not answer. If it is lost, promote a secondary:"
    verb, option = ("detach", "--region") if found["read_replicas"] else ("failover", "--to")
    # Users did not choose the name that holds read replicas, and the only one here needs none.
    is_implied = len(report["global_clusters"]) == 1 and target == report["region"]
    name = "" if found["read_replicas"] and is_implied else f" {found['name']}"
    return [
        line(Cell(text, "bold red")),
        line(f"  boreal global {verb}{where}{name} {option} {target}"),
    ]


def _endpoints(found: Json, here: str) -> list[Line]:
    known = [each for each in found["members"] if each["endpoints"]]
    nearest = sorted(known, key=lambda each: each["region"] != here)[:1]
    rows = [("writes", each["endpoints"]["global"]) for each in nearest]
    rows += [
        (f"reads in {each['region']}", each["endpoints"]["reader"])
        for each in known
        if each["instances"]
    ]
    room = max((len(label) for label, _ in rows), default=0)
    return [line(Cell(f"{label:<{room}}  ", "dim"), dsn) for label, dsn in rows if dsn]


def _links(links: list[Json], width: int) -> list[Line]:
    if not links:
        return [line("no links; `boreal global link` links this region with another")]
    rows = [
        (
            each["region"],
            Cell("answers", "green") if each["reachable"] else Cell("unreachable", "bold red"),
            printable(each["address"]),
            f"{each['round_trip_ms']} ms" if each["round_trip_ms"] else "-",
            each["data_dir"] or "",
        )
        for each in links
    ]
    errors = [(each["error"], "dim") for each in links if each["error"]]
    return [*table(_LINK_COLUMNS, rows, width), *wrapped(errors, width)]
