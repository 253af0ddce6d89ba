"""The SQL editor.

The browser owns what is entered. A request to run carries all of it, because the console's copy,
the draft, lags behind and may have missed a change.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Final

from nicegui import app, ui
from nicegui.events import GenericEventArguments

from boreal.errors import BadUsage, BorealError
from boreal.operations.running import check_running
from boreal_console.dialogs import text_input
from boreal_console.formatting import sentence
from boreal_console.nodes import BAD, WARNING, Node, badge, button, node, notice
from boreal_console.pages import editor_results
from boreal_console.sql import execution, routes, warehouse
from boreal_console.sql.execution import (
    MOST_ROWS,
    TEXT_CHARACTERS,
    TIME_LIMIT_S,
    Outcome,
    Run,
    Session,
)
from boreal_console.tab import Tab

_TARGETS_S: Final = 15.0
_CLUSTER_S: Final = 1.0
_RUN_S: Final = 0.5
_FIELD_CHARACTERS: Final = 4096

_FIELDS: Final = "[...document.querySelectorAll('.editor [data-field]')]"
_ENTERED: Final = f"""Object.fromEntries({_FIELDS}.map(({{dataset, value}}) =>
    [dataset.field, value.length > {2 * TEXT_CHARACTERS} ? null : value]))"""
"""JavaScript for the fields' values, by name. A value that is too long for a message is null. The
limit is doubled because JavaScript counts some characters twice.
"""
_ON_RUN: Final = f"""(event) => {{
    const isOnButton = event.target.matches('[data-runs]');
    const isShortcut = event.key === 'Enter' && (event.ctrlKey || event.metaKey);
    if (event.type === 'click' ? !isOnButton : !isShortcut) {{
        if (isOnButton && event.repeat && event.key === 'Enter') event.preventDefault();
        return;
    }}
    event.preventDefault();
    if (event.repeat || event.detail > 1) return;
    emit({_ENTERED}, document.querySelector('[data-runs]').dataset.runs);
}}"""
"""The JavaScript handler of clicks and keys. It ignores the second half of a double click, and the
repetitions of a held key. It also sends how many runs the page has shown as ended.
"""
_FILL: Final = f"""(draft) => {{
    const fields = {_FIELDS}.filter((each) => each.dataset.field in draft);
    if (fields.some((each) => each.value)) return;
    for (const each of fields) each.value = draft[each.dataset.field];
    for (const each of fields) each.dispatchEvent(new Event('input', {{bubbles: true}}));
    return true;
}}"""
"""A JavaScript function that fills in a draft and returns true, unless something has been typed."""


def build(tab: Tab) -> None:
    """Build the page of the SQL editor."""
    _Editor(tab)


def _cancel(run: Run | None) -> None:
    if run:
        run.cancelled.set()


class _Editor:
    """The editor of one cluster in one browser tab.

    Invariant: a request to run is carried out only if the page showed the last run's end, so that
    requests which were made while the console did not react count as one.
    """

    def __init__(self, tab: Tab) -> None:
        self._tab = tab
        self._kept: dict[str, Any] = {}
        """The `draft` and the last `run`, which outlast the page. They are only in the console's
        memory, because SQL can hold secrets. The draft lacks the password.
        """
        self._own_run: Run | None = None
        """The last run that this page began. Leaving the page cancels it."""
        self._runs = 0
        """The number of runs that this page has begun."""
        self._shown: object = ()
        tab.live(self._cluster_problem, _CLUSTER_S, ui.element("div").classes("contents"))
        with ui.element("section").classes("panel editor").props("aria-label=Editor") as form:
            self._build_fields()
            self._buttons = tab.view(ui.element("div").classes("toolbar"))
        form.on("input", self._store_draft, js_handler=f"() => emit({_ENTERED})")
        for kind in ("click", "keydown"):
            form.on(kind, self._run, js_handler=_ON_RUN)
        self._output = ui.element("div").classes("stack")
        self._show_buttons()
        self._show_options()
        ui.timer(_TARGETS_S, self._find_targets)
        ui.context.client.on_connect(self._attach)  # the browser has named its tab by then
        ui.context.client.on_connect(self._restore_draft)
        ui.context.client.on_disconnect(lambda: _cancel(self._own_run))
        ui.timer(_RUN_S, self._show_run)  # it may have been begun by an earlier page

    def _build_fields(self) -> None:
        tab = self._tab
        database = tab.fleet.database(tab.selection.cluster)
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
            for name, option in self._options.items():
                option.props(f"data-field={name} maxlength={_FIELD_CHARACTERS}")
        # NiceGUI's own text area would send every change, however long the text is.
        text = ui.element("textarea").props("data-field=text aria-label=SQL rows=8 autofocus")
        text.props('placeholder="select now()" spellcheck=false autocomplete=off')

    @property
    def _last_run(self) -> Run | None:
        return self._kept.get("run")

    @property
    def _is_running(self) -> bool:
        return self._last_run is not None and self._last_run.outcome is None

    def _attach(self) -> None:
        """Take up what this browser tab has kept for the cluster, and show its last run."""
        name = f"editor {self._tab.selection.cluster}"
        app.storage.tab.setdefault(name, {})
        self._kept = app.storage.tab[name]
        self._show_run()

    async def _restore_draft(self) -> None:
        """Fill in the draft, together with where it was to run."""
        draft = dict(self._kept.get("draft", {}))
        # A link that names a target must not get the text of another.
        target = draft.pop("target", "")
        if not draft or self._target.value not in {"", target}:
            return
        with suppress(TimeoutError):  # the page has been left
            if await ui.run_javascript(f"({_FILL})({json.dumps(draft)})", timeout=_TARGETS_S):
                self._target.set_options(self._targets([target]), value=target)

    def _store_draft(self, event: GenericEventArguments) -> None:
        draft = {name: value or "" for name, value in event.args.items() if name != "password"}
        self._kept["draft"] = draft | {"target": self._target.value}

    async def _cluster_problem(self) -> list[Node]:
        """Return a notice if the cluster cannot run statements, or if its commits wait."""
        if self._tab.selection.warehouse or self._tab.has_outage:
            return []
        fleet = self._tab.fleet
        entry = await fleet.entry(self._tab.selection.cluster)
        check_running(fleet.place_of(entry.spec.name), entry)
        link = node("a", "Topology", href=self._tab.link("/topology"))
        if problem := entry.state.quorum_problem:
            undone = "Cancelling does not undo such a commit."
            return [notice(f"{sentence(problem)}. {undone}", BAD, link)]
        problem = entry.state.writer_problem
        return [notice(f"{sentence(problem)}.", BAD, link)] if problem else []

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
        if draft := self._kept.get("draft"):
            draft["target"] = choice
        await self._tab.select(warehouse=choice)

    def _show_options(self) -> None:
        for option in self._options.values():
            option.set_visibility(not self._target.value)

    def _show_run(self) -> None:
        """Show the last run, if it has changed. An unknown outcome can still become known."""
        run = self._last_run
        outcome = run.outcome if run else None
        if (state := (run, outcome, outcome and outcome.error)) == self._shown:
            return
        self._shown = state
        self._show_buttons()
        if not self._output.is_deleted:
            with self._output.clear():
                editor_results.build(run)

    def _show_buttons(self) -> None:
        running = self._is_running
        limits = f"Ctrl+Enter runs. Up to {MOST_ROWS:,} rows and {TIME_LIMIT_S:g} seconds."
        disabled, runs = str(running).lower(), "" if running else str(self._runs)
        self._buttons.show(
            [
                node("button.button.primary", "Run", aria_disabled=disabled, data_runs=runs),
                button(
                    "Cancel",
                    lambda: _cancel(self._last_run),
                    "button",
                    aria_disabled=str(not running).lower(),
                ),
                node("span", badge("running", WARNING) if running else limits, role="status"),
            ]
        )

    async def _run(self, event: GenericEventArguments) -> None:
        entered, runs_shown = event.args
        text = entered.pop("text")
        is_blank = text is not None and not text.strip()
        if is_blank or self._is_running or runs_shown != str(self._runs):
            return
        self._runs += 1
        self._own_run = self._kept["run"] = run = Run()
        self._show_run()
        outcome = Outcome()
        outcome.error, outcome.unknown = "the console has failed; see its terminal", True
        try:
            if text is None or len(text) > TEXT_CHARACTERS:
                raise BadUsage(f"the text has more than {TEXT_CHARACTERS:,} characters")
            session, run.command = await self._session(text.strip(), routes.Options(**entered))
            outcome = await execution.run(session, text.strip(), run.cancelled)
        except BorealError as error:
            outcome.error, outcome.unknown = error.message, False
        finally:
            run.outcome = outcome
        self._show_run()

    async def _session(self, text: str, given: routes.Options) -> tuple[Session, str]:
        """Return the session for the chosen target, and the equivalent shell command."""
        fleet, name = self._tab.fleet, self._tab.selection.cluster
        if choice := self._target.value:
            session = warehouse.WarehouseSession(fleet.aws_client(), choice)
            return session, session.command(text)
        if entry := await fleet.present_entry(name):
            check_running(fleet.place_of(name), entry)
        return await routes.route(fleet, name, given, text)
