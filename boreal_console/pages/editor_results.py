"""The results of the SQL editor's last run."""

from __future__ import annotations

from nicegui import ui

from boreal.model.plurals import counted
from boreal_console.dialogs import command_box
from boreal_console.formatting import local_time, number, sentence
from boreal_console.nodes import BAD, GOOD, WARNING, Node, badge, card, empty, node, notice
from boreal_console.sql.execution import MOST_CHARACTERS, MOST_ROWS, Outcome, Result, Run
from boreal_console.view import View

_ROWS_PER_PAGE = 50
_CELL = """
<q-td :props="props" :class="{null: props.value === null}">{{ props.value ?? 'NULL' }}</q-td>
"""
_BEFORE_A_RUN = (
    "Statements run on the writer at once, and resume a paused cluster. On a secondary they run "
    "on a reader."
)


def build(run: Run | None) -> None:
    """Add the panel with a run's results to the present element."""
    if run is None:
        _add(card("Results", empty("table_rows", "Nothing has run yet", _BEFORE_A_RUN)))
    elif (outcome := run.outcome) is None:
        since = f"Since {local_time(run.began_unix_s)}. The results appear when the text has ended."
        _add(card("Results", empty("table_rows", "Running", since)))
    else:
        with ui.element("section").classes("panel").props("aria-label=Results"):
            took = f"{local_time(run.began_unix_s)}, {number(outcome.seconds * 1000)} ms"
            summary = node(".actions", node("span.detail", f"{took} with the login"), _end(outcome))
            _add(node("header", node("h2", "Results"), summary), *_notices(outcome))
            for result in outcome.results:
                _add_result(result)
            if run.command:
                _add(node(".inset", command_box(run.command)))


def _add(*nodes: Node) -> None:
    View(ui.element("div")).show(nodes)


def _end(outcome: Outcome) -> Node:
    if outcome.error:
        return badge("outcome unknown" if outcome.unknown else "failed", BAD)
    if outcome.warnings:
        return badge(f"done with {counted(outcome.warnings, 'warning')}", WARNING)
    return badge("done", GOOD)


def _notices(outcome: Outcome) -> list[Node]:
    left_out = {
        "message": outcome.message_count - len(outcome.messages),
        "result": outcome.statements - len(outcome.results),
    }
    cuts = (f"Not shown: {counted(n, f'earlier {what}')}." for what, n in left_out.items() if n)
    errors = [notice(sentence(outcome.error))] if outcome.error else []
    return [*errors, *(notice(each, WARNING) for each in (*outcome.messages, *cuts))]


def _add_result(result: Result) -> None:
    """Add one statement's result as a table, followed by its row count or status.

    Quasar's table pages in the browser. It renders cells and labels as text.
    """
    if result.columns:
        columns = [
            {"name": f"c{n}", "field": f"c{n}", "label": name, "align": "left"}
            for n, name in enumerate(result.columns)
        ]
        rows = [
            {"row": index, **{f"c{n}": cell for n, cell in enumerate(row)}}
            for index, row in enumerate(result.rows)
        ]
        pages = _ROWS_PER_PAGE if len(rows) > _ROWS_PER_PAGE else None
        grid = ui.table(columns=columns, rows=rows, row_key="row", pagination=pages)
        grid.props("flat dense hide-no-data").classes("result")
        grid.add_slot("body-cell", _CELL)
    undone = (badge("rolled back", WARNING), " ") if result.rolled_back else ()
    _add(node("p.quiet", *undone, _summary(result)))


def _summary(result: Result) -> str:
    if not result.columns:
        return result.status
    if (kept := len(result.rows)) == result.count:
        return counted(kept, "row")
    limit = f"{MOST_CHARACTERS:,} characters of all results"
    if kept == MOST_ROWS:
        limit = f"{MOST_ROWS:,} rows of a result"
    return f"The first {kept:,} of {result.count:,} rows. The editor shows up to {limit}."
