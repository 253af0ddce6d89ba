"""The SQL editor."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from nicegui import app, ui

from boreal.errors import BadUsage, BorealError
from boreal.model.plurals import counted
from boreal_console.dialogs import command_box, text_input
from boreal_console.formatting import number, sentence
from boreal_console.nodes import BAD, GOOD, WARNING, Node, badge, button, card, empty, node, notice
from boreal_console.sql import execution, routes, warehouse
from boreal_console.sql.execution import (
    MOST_CHARACTERS,
    MOST_ROWS,
    TEXT_CHARACTERS,
    TIME_LIMIT_S,
    Outcome,
    Result,
    Session,
)
from boreal_console.tab import Tab

_ROWS_PER_PAGE = 50
_TARGETS_S = 15.0
_CLUSTER_S = 1.0
_CELL = """
<q-td :props="props" :class="{null: props.value === null}">{{ props.value ?? 'NULL' }}</q-td>
"""


def build(tab: Tab) -> None:
    """Build the page of the SQL editor."""
    _Editor(tab)


class _Editor:
    def __init__(self, tab: Tab) -> None:
        self._tab = tab
        self._cancelled: asyncio.Event | None = None
        """The event that cancels the running statement; None while none runs."""
        database = tab.fleet.database(tab.selection.cluster)
        tab.live(self._cluster_problem, _CLUSTER_S, ui.element("div").classes("contents"))
        with ui.element("section").classes("panel editor").props("aria-label=Editor"):
            with ui.element("div").classes("fields"):
                self._target = ui.select(
                    self._targets([]), label="Run on", value=tab.selection.warehouse
                ).props("outlined dense options-dense stack-label")
                self._target.on_value_change(lambda event: self._choose(event.value))
                self._options = {
                    "database": text_input("Database", hint=database or "the default one"),
                    "user": text_input("User", hint="the master user"),
                    "password": text_input("Password", hint="the stored one", password=True),
                }
                if not tab.fleet.is_local:
                    self._options["address"] = text_input("Endpoint", hint="HOST:PORT")
            self._text = ui.textarea("SQL", placeholder="select now()")
            self._text.props("outlined stack-label autofocus spellcheck=false rows=8")
            for modifier in ("ctrl", "meta"):
                self._text.on(f"keydown.{modifier}.enter.prevent", self._run, args=[])
            self._buttons = tab.view(ui.element("div").classes("toolbar"))
        self._output = ui.element("div").classes("stack")
        self._show_buttons()
        self._show_options()
        ui.timer(_TARGETS_S, self._find_targets)
        explanation = (
            "Statements run on the writer at once, and resume a paused cluster. On a secondary "
            "they run on a reader."
        )
        self._show_no_results("Nothing has run yet", explanation)
        ui.context.client.on_disconnect(self._cancel)
        ui.timer(0, self._keep_draft, once=True)  # it waits until the browser names its tab

    def _keep_draft(self) -> None:
        """Fill in what this browser tab last entered for the cluster, and store each change.

        The text comes back together with where it was to run. The draft is only in the console's
        memory, because SQL can hold secrets. It lacks the password.
        """
        draft = app.storage.tab.setdefault(f"editor {self._tab.selection.cluster}", {})
        inputs = {"text": self._text, "target": self._target, **self._options}
        del inputs["password"]
        # A link that names a target must not get the text of another.
        if not self._text.value and self._target.value in {"", draft.get("target")}:
            self._target.set_options(self._targets([draft.get("target", "")]))
            for name, value in draft.items():
                inputs[name].value = inputs[name].value or value

        def store() -> None:
            draft.update({name: each.value or "" for name, each in inputs.items()})

        for each in inputs.values():
            each.on_value_change(store)
        if self._text.value:
            store()

    async def _cluster_problem(self) -> list[Node]:
        """Return a notice if the cluster is gone, or if its commits wait for storage nodes."""
        if self._tab.selection.warehouse or self._tab.has_outage:
            return []
        entry = await self._tab.fleet.entry(self._tab.selection.cluster)
        if not (problem := entry.state.quorum_problem):
            return []
        link = node("a", "Topology", href=self._tab.link("/topology"))
        return [notice(f"{sentence(problem)}. Cancelling does not undo such a commit.", BAD, link)]

    def _targets(self, databases: list[str]) -> dict[str, str]:
        """Return the labels of the editor's targets: the cluster, and the warehouse's databases."""
        selection = self._tab.selection
        choices = filter(None, sorted({*databases, selection.warehouse}))
        return {"": f"Cluster {selection.cluster}"} | {x: f"Warehouse {x}" for x in choices}

    async def _find_targets(self) -> None:
        # The cluster must stay usable without the warehouse. A run there says what is wrong.
        with suppress(BorealError):
            targets = self._targets(await self._tab.fleet.with_aws(warehouse.choices))
            if targets != self._target.options:
                self._target.set_options(targets)

    async def _choose(self, choice: str) -> None:
        self._show_options()
        await self._tab.select(warehouse=choice)

    def _show_options(self) -> None:
        for each in self._options.values():
            each.set_visibility(not self._target.value)

    def _show_buttons(self) -> None:
        running = self._cancelled is not None
        limits = f"Ctrl+Enter runs. Up to {MOST_ROWS:,} rows and {TIME_LIMIT_S:g} seconds."
        self._buttons.show(
            [
                button("Run", self._run, "button.primary", aria_disabled=str(running).lower()),
                button("Cancel", self._cancel, "button", aria_disabled=str(not running).lower()),
                node("span", badge("running", WARNING) if running else limits, role="status"),
            ]
        )

    def _cancel(self) -> None:
        if self._cancelled:
            self._cancelled.set()

    async def _run(self) -> None:
        text = (self._text.value or "").strip()
        if self._cancelled or not text:
            return
        self._cancelled = asyncio.Event()
        self._show_buttons()
        # The last run's "done" must not stand beside a commit that waits.
        self._show_no_results("Running", "The results appear when the text has ended.")
        try:
            outcome, command = await self._execute(text, self._cancelled)
        finally:
            self._cancelled = None
            self._show_buttons()
        if not self._output.is_deleted:
            self._show(outcome, command)

    async def _execute(self, text: str, cancelled: asyncio.Event) -> tuple[Outcome, str]:
        given = routes.Options(**{name: each.value or "" for name, each in self._options.items()})
        try:
            if len(text) > TEXT_CHARACTERS:
                raise BadUsage(f"the text has more than {TEXT_CHARACTERS:,} characters")
            tab = self._tab
            session: Session
            if choice := self._target.value:
                session = warehouse.WarehouseSession(tab.fleet.aws_client(), choice)
                command = session.command(text)
            else:
                session, command = await routes.route(tab.fleet, tab.selection.cluster, given, text)
        except BorealError as error:
            refused = Outcome()
            refused.error = error.message
            return refused, ""
        return await execution.run(session, text, cancelled), command

    def _show_no_results(self, title: str, explanation: str) -> None:
        self._output.clear()
        with self._output:
            placeholder = card("Results", empty("table_rows", title, explanation))
            self._tab.view(ui.element("div")).show([placeholder])

    def _show(self, outcome: Outcome, command: str) -> None:
        problem = "outcome unknown" if outcome.unknown else "failed"
        state = badge(problem, BAD) if outcome.error else badge("done", GOOD)
        took = node("span.detail", f"{number(outcome.seconds * 1000)} ms, with the login")
        left_out = outcome.statements - len(outcome.results)
        messages = [
            *outcome.messages,
            *[f"{left_out} earlier results are not shown."] * (left_out > 0),
        ]
        self._output.clear()
        with self._output, ui.element("section").classes("panel").props("aria-label=Results"):
            self._tab.view(ui.element("div")).show(
                [
                    node("header", node("h2", "Results"), node(".actions", took, state)),
                    notice(sentence(outcome.error)) if outcome.error else None,
                    *(notice(each, WARNING) for each in messages),
                ]
            )
            for each in outcome.results:
                self._show_result(each)
            if command:
                self._tab.view(ui.element("div").classes("inset")).show([command_box(command)])

    def _show_result(self, result: Result) -> None:
        """Show one statement's result as a table, followed by its row count or status.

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
        self._tab.view(ui.element("div")).show([node("p.quiet", *undone, _summary(result))])


def _summary(result: Result) -> str:
    if not result.columns:
        return result.status
    if (kept := len(result.rows)) == result.count:
        return counted(kept, "row")
    limit = f"{MOST_CHARACTERS:,} characters of all results"
    if kept == MOST_ROWS:
        limit = f"{MOST_ROWS:,} rows of a result"
    return f"The first {kept:,} of {result.count:,} rows. The editor shows up to {limit}."
