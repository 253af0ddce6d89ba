"""One browser tab: its selection, the page parts that it polls, and the commands run from it."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from nicegui import ui

from boreal.errors import BorealError, UnknownOutcome, Unreachable
from boreal_console import dialogs
from boreal_console.commands import Action
from boreal_console.fleet import Fleet
from boreal_console.formatting import sentence
from boreal_console.nodes import BAD, GOOD, WARNING, Node, badge, button, choice, icon, node, notice
from boreal_console.selection import RANGES_S, Selection
from boreal_console.view import View

Content = Callable[[], Awaitable[Sequence[Node | None]]]
_MOST_OUTCOMES: Final = 3
_SUCCESS_SHOWN_S: Final = 8.0


class Tab:
    """The state of one open browser tab, through which a page adds and refreshes its content."""

    def __init__(self, fleet: Fleet, path: str, selection: Selection) -> None:
        self.fleet = fleet
        self.path = path
        self.selection = selection
        self.on_select: Callable[[], None] = lambda: None
        """A callback for a change of the selection. It updates the frame's links at once, even if a
        service is slow to answer.
        """
        self.has_outage = False
        """Whether the frame says that a service is down."""
        self._regions: list[_Region] = []
        self._root = ui.element("div")
        self._outcomes: dict[object, Node] = {}
        self._activity = self.view(ui.element("div").classes("activity").props("role=status"))

    def view(self, parent: ui.element) -> View:
        """Create a view of `parent`'s children, whose button clicks this tab handles."""
        return View(parent, self._clicked)

    def live(self, content: Content, every_s: float, parent: ui.element | None = None) -> None:
        """Add a part to the page that shows `content`, refreshed every `every_s` and after every
        change.
        """
        view = self.view(parent or ui.element("div").classes("stack"))
        if parent is None:
            view.show([node("p.quiet", "Loading …")])
        self._regions.append(region := _Region(view, content, self._problem))
        with self._root:
            ui.timer(every_s, region.poll)

    def _problem(self, error: BorealError) -> Node:
        if self.has_outage and isinstance(error, Unreachable | UnknownOutcome):
            return node("p.quiet", "This part waits for the service that is down.")
        return notice(sentence(error.message))

    async def select(self, **changes: str) -> None:
        """Change fields of the tab's `Selection`, update its URL, and refresh the page."""
        self.selection = replace(self.selection, **changes)
        with self._root:
            ui.navigate.history.replace(self.selection.url(self.path))
        self.on_select()
        await self.refresh()

    async def refresh(self) -> None:
        """Refresh all polled parts of the page now."""
        if not self._root.is_deleted:
            await asyncio.gather(*(each.refresh() for each in self._regions))

    def link(self, path: str, cluster: str = "") -> str:
        """The URL of another page, with this tab's time range."""
        return self.selection.of_cluster(cluster or self.selection.cluster).url(path)

    def range_choice(self) -> Node:
        """Return the row of buttons that selects the time range."""
        options = {each: each for each in RANGES_S}
        return choice("Time range", options, self.selection.range, lambda x: self.select(range=x))

    async def _clicked(self, clicked: Node) -> None:
        with self._root:  # the button itself may be gone after the next poll
            if isinstance(clicked.on_click, Action):
                await self._perform(clicked.on_click)
            elif clicked.on_click and inspect.isawaitable(result := clicked.on_click()):
                await result

    async def _perform(self, action: Action) -> None:
        if not (command := await dialogs.confirmed(action)):
            return
        key = object()

        def report(state: str, tone: str, message: str = "") -> None:
            close = button(icon("close"), lambda: self._report(key, None), aria_label="Dismiss")
            header = node("header", badge(state, tone), node("strong", action.title), close)
            detail = node("p", message) if message else None
            self._report(key, node(".outcome", header, node("code", command.text), detail))

        report("running", WARNING)
        try:
            report("done", GOOD, await command.run(self.fleet))
        except UnknownOutcome as error:
            report("outcome unknown", BAD, sentence(error.message))
        except BorealError as error:
            report("failed", BAD, sentence(error.message))
        else:
            if not self._root.is_deleted:
                ui.timer(_SUCCESS_SHOWN_S, lambda: self._report(key, None), once=True)
        await self.refresh()

    def _report(self, key: object, outcome: Node | None) -> None:
        if outcome:
            self._outcomes[key] = outcome
        else:
            self._outcomes.pop(key, None)
        self._outcomes = dict(list(self._outcomes.items())[-_MOST_OUTCOMES:])
        self._activity.show(list(self._outcomes.values()))


class _Region:
    """A part of a page that is refreshed by polling.

    After an error it shows that error above the last content, which is dimmed.
    """

    def __init__(
        self, view: View, content: Content, problem: Callable[[BorealError], Node]
    ) -> None:
        self._problem = problem
        self._view = view
        self._content = content
        self._last: Sequence[Node | None] = ()
        self._started = 0
        self._running = 0

    async def poll(self) -> None:
        """Refresh the region, unless a refresh is running or the browser is disconnected.

        A page that was left is kept for a while, in case it reconnects.
        """
        if not self._running and self._view.parent.client.has_socket_connection:
            await self.refresh()

    async def refresh(self) -> None:
        self._started = number = self._started + 1
        self._running += 1
        try:
            content, problem = await self._content(), None
        except BorealError as error:
            content, problem = self._last, self._problem(error)
        finally:
            self._running -= 1
        if number == self._started:  # a later one has a newer selection
            self._last = content
            shown = node(".contents.stale" if problem else ".contents", *content)
            self._view.show([node(".contents", problem), shown])
