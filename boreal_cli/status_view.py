"""Formats `boreal status` for the terminal, from its JSON form."""

from __future__ import annotations

import textwrap
from datetime import datetime

from boreal.client.capacity import RESUME_S
from boreal.local.command_lines import lacking, listed
from boreal.model.disk_space import REMEDY
from boreal.model.regions import describe_role
from boreal.model.sizes import size
from boreal.names import ENGINE_TITLES
from boreal.operations.printable import printable
from boreal.operations.restore_windows import days
from boreal.operations.status import Json
from boreal.system.advice import advice
from boreal_cli.table import Cell, Column, Line, line, table
from boreal_cli.upgrades.view import notice

_PROCESS_STYLES = {"running": "green", "paused": "yellow", "dead": "bold red"}
_PROCESS = (Column("name"), Column("process"), Column("pid", spare=2))
_LEGEND = (
    "LSN    a position in the WAL: flushed on the writer, replayed on a reader",
    "VDL    volume durable LSN: four of the six storage nodes have the WAL up to here",
    "SCL    segment complete LSN: this node has the WAL up to here, without a gap",
    "epoch  grows with every new writer; storage nodes refuse older ones",
    "tier   failover priority; 0 is promoted first",
)
_ACU_LEGEND = "ACUs   a serverless instance's capacity now: 2 GiB and a quarter of a CPU each"
_PAUSE_HEADLINES = {
    "paused": "the cluster is paused, because it was idle; the next connection resumes it",
    "resuming": f"the cluster resumes from a pause, which takes {RESUME_S:g} s as on Aurora",
}
_QUICK_MS, _SLOW_MS = 50.0, 1000.0
"""The thresholds for colouring a reader's lag: negligible up to the first, bad above the second."""


def to_lines(report: Json, width: int) -> list[Line]:
    """Format the whole status report, for terminals of 80 columns and more."""
    legend = (*_LEGEND, _ACU_LEGEND) if _has_serverless(report) else _LEGEND
    version = line(Cell(f"Boreal {report['version']}", "dim"))
    parts = (
        [
            *services(report, width),
            *_proxies(report, width),
            *backup(report, width),
            *_global(report, width),
        ],
        [*instances(report, width), *engines(report, width), version],
        [*storage(report, width), *_other_storage(report, width), *_full_disks(report, width)],
        [line(Cell(text, "dim")) for text in legend],
    )
    problem = report.get("quorum_problem")
    return [
        *headline(report, width),
        *wrapped([(problem, "bold red")] if problem else [], width),
        *(each for part in parts for each in (line(), *part)),
    ]


def headline(report: Json, width: int) -> list[Line]:
    """The report's first line: the volume and its writer, or what is wrong."""
    volume = report["volume"]
    elsewhere = report["data_dir"] is None
    if not elsewhere and all(row["pid"] is None for row in _rows(report)):
        return [line(Cell(advice("the cluster is down; `boreal up` starts it"), "bold"))]
    if elsewhere and not report["control"]["answers"]:
        address = report["control"]["address"]
        return [line(Cell(f"no control plane answers at {address}", "bold red"))]
    if not report["control"]["answers"]:
        text = advice(
            "the control plane does not answer: the status below is incomplete. Reads and writes "
            "continue without it; `boreal restart control` starts it"
        )
        return [line(Cell(part, "bold red")) for part in textwrap.wrap(text, min(width, 100))]
    if pause := report.get("pause"):
        return wrapped([(_PAUSE_HEADLINES[pause], "bold")], width)
    ready = volume["id"] if volume["ready"] else "not created yet"
    return [
        line(
            Cell("volume ", "dim"),
            ready,
            Cell("   epoch ", "dim"),
            str(volume["epoch"] or "-"),
            Cell("   VDL ", "dim"),
            volume["vdl"] or "-",
            Cell("   writer ", "dim"),
            _writer(report),
        )
    ]


def _writer(report: Json) -> Cell:
    if (member := report["global"]) and member["role"] == "secondary":
        return Cell(f"in {member['primary_region']}", "bold")
    name = report["writer"]
    row = next((each for each in report["compute"] if each["name"] == name), None)
    if row is None:
        return Cell("none yet", "yellow")
    if row["role"] == "writer":
        return Cell(row["identifier"], "bold green")
    return Cell(f"{row['identifier']}, {row['state'] or 'silent'}", "bold yellow")


def _rows(report: Json) -> list[Json]:
    own = (report["control"], report["endpoints"], *_on_demand(report))
    return [*own, *report["storage"], *report["compute"]]


def _on_demand(report: Json) -> list[Json]:
    return [report[name] for name in ("replicator", "warehouse") if report.get(name)]


def services(report: Json, width: int) -> list[Line]:
    """The table of the control plane, the endpoints with their targets, and the other services."""
    control, endpoints = report["control"], report["endpoints"]
    leads = f"{control['host']} leads" if report["data_dir"] is None and control["host"] else ""
    idle = bool(report["global"]) and report["global"]["role"] == "secondary"
    columns = (*_PROCESS, Column(""), Column("", wraps=True))
    rows: list[tuple[Cell | str, ...]] = [
        ("control", *_process_cells(control), _word(control["answers"], "answers"), leads),
        ("endpoints", *_process_cells(endpoints), *_leads(report, "writer", "writer", idle)),
        ("", "", "", *_leads(report, "reader", "readers", idle and not report["compute"])),
    ]
    rows += [(each["name"], *_process_cells(each), "", "") for each in _on_demand(report)]
    return table(columns, rows, width)


def _proxies(report: Json, width: int) -> list[Line]:
    """The table of the fleet's RDS proxies, with their default endpoints; empty without any."""
    columns = (
        Column("proxy", wraps=True),
        *_PROCESS[1:],
        Column("id", spare=1),
        Column("endpoint"),
        Column("target", wraps=True),
    )
    rows = [
        (
            row["identifier"],
            *_process_cells(row),
            row["name"],
            row["addresses"][0],
            row["cluster"] or Cell("none", "yellow"),
        )
        for row in report.get("proxies") or ()
    ]
    return [line(), *table(columns, rows, width)] if rows else []


def backup(report: Json, width: int) -> list[Line]:
    """The lines about the cluster's backup and restore, and AWS records that are not archived."""
    messages = []
    if state := report["restore"]:
        done = f"{state['step']}, {size(state['done_bytes'])} of {size(state['total_bytes'])}"
        doing, what = ("seeding", "seeding") if report["global"] else ("restoring", "the restore")
        messages += [] if state["failed"] else [(f"{doing}: {done}", "yellow")]
        verb = "has failed" if state["failed"] else "is retried"
        messages += [(f"{what} {verb}: {state['error']}", "bold red")] if state["error"] else []
    if state := report["backup"]:
        messages.append((_backup_text(state), "" if state["windows"] else "yellow"))
        if state["gaps"]:
            messages.append(("the backup has gaps; `boreal backups` shows them", "yellow"))
        if state["error"]:
            messages.append((f"the backup fails: {state['error']}", "bold red"))
    if (state := report["aws_records"]) and state["error"]:
        behind = "the archive's copy of the secrets and IAM records is behind"
        messages.append((f"{behind}: {state['error']}", "bold red"))
    return [line(), *wrapped(messages, width)] if messages else []


def _global(report: Json, width: int) -> list[Line]:
    if not (member := report["global"]):
        return []
    role = describe_role(
        member["name"],
        member["primary_region"],
        primary=member["role"] == "primary",
        read_replicas=member["read_replicas"],
    )
    text = f"{member['region']} is {role}; see `boreal global status`"
    messages = [(text, "")]
    if any(row["rpo_blocked"] for row in report["compute"]):
        messages.append(("commits wait: no secondary is within rds.global_db_rpo", "bold red"))
    return [line(), *wrapped(messages, width)]


def _backup_text(state: Json) -> str:
    reach = "nothing restorable yet"
    if state["windows"]:
        reach = f"up to {datetime.fromisoformat(state['windows'][-1]['to']):%Y-%m-%d %H:%M:%S}"
    lag, kept = size(state["lag_bytes"]), days(state["retention_days"])
    return f"backup: {reach}, lag {lag}, size {size(state['size_bytes'])}, kept {kept}"


def wrapped(messages: list[tuple[str, str]], width: int) -> list[Line]:
    """Turn pairs of text and style into lines, made printable and wrapped to the width."""
    return [
        line(Cell(part, style))
        for text, style in messages
        for part in textwrap.wrap(printable(text), min(width, 100))
    ]


def _leads(report: Json, kind: str, role: str, is_idle: bool) -> tuple[str, Cell]:
    endpoint = report["endpoints"][kind]
    identifiers = {row["name"]: row["identifier"] for row in report["compute"]}
    names = listed([identifiers.get(name, name) for name in endpoint["instances"]])
    at = f"{endpoint['address']}  " if endpoint["address"] else ""
    if pause := report.get("pause"):
        return f"{at}{role}", Cell(f"→ {pause}", "dim")
    none = (
        Cell("→ none in this region", "dim") if is_idle else Cell("→ none: clients wait", "yellow")
    )
    return f"{at}{role}", Cell(f"→ {names}", "bold") if names else none


def instances(report: Json, width: int) -> list[Line]:
    """The table of the instances, with each one's role, state, LSN and lag."""
    scales = _has_serverless(report)
    columns = (
        *_PROCESS,
        Column("role"),
        Column("zone", spare=5),
        Column("tier", spare=4),
        Column("state", wraps=True),
        *([Column("ACUs", right=True)] if scales else []),
        Column("port", spare=3),
        Column("LSN", spare=1),
        Column("lag", right=True),
        Column("lag ms", right=True),
    )
    rows = [
        (
            row["identifier"],
            *_process_cells(row),
            Cell(row["role"] or "-", "bold green" if row["role"] == "writer" else ""),
            row["zone"] or "-",
            str(row["tier"]),
            Cell(pause, "dim") if (pause := report.get("pause")) else _instance_state(row),
            *([_capacity(row)] if scales else []),
            str(row["postgres_port"]),
            row["flush_lsn"] or row["replay_lsn"] or "-",
            "" if row["role"] == "writer" else size(row["lag_bytes"]),
            lag(row),
        )
        for row in report["compute"]
    ]
    return table(columns, rows, width)


def _has_serverless(report: Json) -> bool:
    return any(row["capacity_acu"] for row in report["compute"])


def _capacity(row: Json) -> str:
    return f"{row['capacity_acu']:g}" if row["capacity_acu"] else "-"


def engines(report: Json, width: int) -> list[Line]:
    """The lines that say which server version the instances run, and any missing extensions."""
    names: dict[str, list[str]] = {}
    for row in report["compute"]:
        for engine, title in ENGINE_TITLES.items():
            if server := row[engine]:
                what = f"{title} {server['version']}, {server['origin']}"
                names.setdefault(what, []).append(row["identifier"])
    messages = [
        (what if len(names) == 1 else f"{listed(who)}: {what}", "dim")
        for what, who in names.items()
    ]
    if report["like_aurora"] is False:
        messages.append(("not like Aurora: what Aurora refuses is only logged", "dim"))
    messages += [
        (lacking(row["identifier"], row["missing_extensions"]), "bold red")
        for row in report["compute"]
        if row["missing_extensions"]
    ]
    if report["maintenance"] and (text := notice(report["maintenance"])):
        messages.append((text, "yellow"))
    return wrapped(messages, width)


def storage(report: Json, width: int) -> list[Line]:
    """The table of the volume's six storage nodes, with each one's state and lag."""
    columns = (
        *_PROCESS,
        Column("zone", spare=3),
        Column("state", wraps=True),
        Column("SCL"),
        Column("lag", right=True),
        Column("not indexed", right=True),
        Column("WAL kept", spare=4, right=True),
        Column("ack ms", spare=1, right=True),
    )
    links = {
        link["node"]: link
        for row in report["compute"]
        if row["role"] == "writer"
        for link in row["links"]
    }
    rows = [
        (
            node["name"],
            *_process_cells(node),
            node["zone"],
            _node_state(node, links.get(node["name"])),
            node["scl"] or "-",
            size(node["lag_bytes"]),
            size(node["indexed_lag_bytes"]),
            size(node["log_kept_bytes"]),
            _acks(links.get(node["name"])),
        )
        for node in report["storage"]
    ]
    return table(columns, rows, width)


def _other_storage(report: Json, width: int) -> list[Line]:
    """The line about the state of the local storage nodes that do not hold the volume."""
    names: dict[str, list[str]] = {}
    for node in report.get("other_storage", ()):
        names.setdefault(node["process"], []).append(node["name"])
    states = "; ".join(f"{listed(who)} {state}" for state, who in names.items())
    style = "dim" if names.keys() == {"running"} else "yellow"
    return wrapped(
        [(f"other storage nodes: {states}. See `boreal storage`", style)] * bool(names), width
    )


def _full_disks(report: Json, width: int) -> list[Line]:
    """The warning about storage nodes with a full disk, and its remedy; empty if there are none."""
    full = [node for node in report["storage"] if node.get("disk_full")]
    free = f" ({size(min(node['free_bytes'] for node in full))} free)" if full else ""
    if any(row.get("refuses_writes") for row in report["compute"]):
        text = (
            f"writes are refused: the storage nodes' disks are full{free}. {REMEDY}. To free the "
            "space of dropped tables, see `boreal docs durability`"
        )
        return wrapped([(text, "bold red")], width)
    text = f"full disk on {listed([node['name'] for node in full])}{free}. {REMEDY}"
    return wrapped([(text, "yellow")], width) if full else []


def _acks(link: Json | None) -> str:
    return f"{link['ack_latency_us'] / 1000:.1f}" if link and link["ack_latency_us"] else "-"


def lag(row: Json) -> Cell:
    """A reader's lag in milliseconds, coloured by how large it is."""
    lag_ms = row["lag_ms"]
    if lag_ms is None:
        return Cell("" if row["role"] == "writer" else "-")
    style = "green" if lag_ms <= _QUICK_MS else "yellow" if lag_ms <= _SLOW_MS else "bold red"
    return Cell(f"{lag_ms:,.1f}", style)


def _process_cells(row: Json) -> tuple[Cell, str]:
    process = row["process"] or "-"
    return Cell(process, _PROCESS_STYLES.get(process, "dim")), str(row["pid"] or "-")


def _instance_state(row: Json) -> Cell:
    if row["state"] is None:
        return Cell("-", "dim")
    if row["cut_off"]:
        return Cell("cut off from storage", "bold red")
    if row.get("refuses_writes"):
        return Cell("reads only: disk full", "bold red")
    if row["takes_clients"]:
        return Cell("draining", "yellow") if row["draining"] else Cell("serves", "green")
    return Cell(row["state"], "yellow")


def _node_state(node: Json, link: Json | None) -> Cell:
    if node["failure"]:
        return Cell(node["failure"], "bold red")
    if link and link.get("evicted"):
        return Cell("evicted", "bold red")
    if node["process"] not in {"running", None}:  # the control plane takes a moment to notice
        return Cell("-", "dim")
    if node["alive"] is False:
        return Cell(f"silent for {node['silent_ms'] / 1000:.0f} s", "yellow")
    if node["ack_delay_us"]:
        return Cell(f"acks +{node['ack_delay_us'] / 1000:.0f} ms", "yellow")
    return Cell("disk full", "bold red") if node.get("disk_full") else _word(node["alive"], "alive")


def _word(value: bool | None, word: str) -> Cell:
    return Cell(word, "green") if value else Cell("-", "dim")
