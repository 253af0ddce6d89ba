"""`boreal status --watch`: redraws the status every second, with graphs of the last minute."""

from __future__ import annotations

import asyncio
import shutil
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import NoReturn

import click

from boreal.client.control import ControlClient, Place, connect, if_reachable
from boreal.operations import status
from boreal.operations.status import Json
from boreal.rpc.generated import control_pb2
from boreal.types import parse_lsn
from boreal_cli import status_view
from boreal_cli.events import to_line
from boreal_cli.table import Cell, Column, Line, cropped, line, painted, room, show, table

_EVERY_S = 1.0
_SHOWN = 60
"""The number of samples in a sparkline."""
_EVENTS = 6
_LEAST_EVENTS = 3
# Terminal control sequences (ECMA-48, and xterm's alternate screen).
_OTHER_SCREEN, _FORMER_SCREEN = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
_HOME, _REST_OF_LINE, _REST_OF_SCREEN = "\x1b[H", "\x1b[K", "\x1b[K\x1b[J"
_BARS = "▁▂▃▄▅▆▇█"


class History:
    """The last minute's WAL rate and reader lags, and the latest events, for `status --watch`.

    Bounded: a sample a second for each instance there is, of the last minute; a handful of events.
    """

    def __init__(self) -> None:
        self._lags: defaultdict[str, deque[float | None]] = defaultdict(_samples)
        self._rates = _samples()
        self._last: tuple[float, int] | None = None
        self.events: deque[control_pb2.Event] = deque(maxlen=_EVENTS)

    def add(self, report: Json, now_s: float) -> None:
        """Record the WAL rate and the lags of a status report from the monotonic time `now_s`."""
        vdl = report["volume"]["vdl"]
        if vdl is not None:
            position = parse_lsn(vdl)
            if self._last and now_s > self._last[0]:
                grown = max(0, position - self._last[1])
                self._rates.append(grown / (now_s - self._last[0]))
            self._last = (now_s, position)
        for row in report["compute"]:
            self._lags[row["name"]].append(row["lag_ms"])
        for name in self._lags.keys() - {row["name"] for row in report["compute"]}:
            del self._lags[name]

    @property
    def log_bytes_per_s(self) -> float:
        """The WAL's growth in bytes per second between the last two status reports."""
        return self._rates[-1] or 0.0 if self._rates else 0.0

    @property
    def log(self) -> str:
        """The last minute's WAL rate as a sparkline."""
        return sparkline(self._rates)

    def lag(self, name: str) -> str:
        """A reader's lag as a sparkline."""
        return sparkline(self._lags.get(name, ()))


def _samples() -> deque[float | None]:
    return deque(maxlen=_SHOWN)


def sparkline(samples: Iterable[float | None]) -> str:
    """Draw values as a line of bars, scaled to the highest value, with a dot for None."""
    values = list(samples)
    highest = max((value for value in values if value is not None), default=0.0)
    scale = (len(_BARS) - 1) / highest if highest else 0.0
    return "".join("·" if value is None else _BARS[round(value * scale)] for value in values)


async def watch(load: Callable[[], Place]) -> None:
    """Show the status until cancelled: in place on a terminal, else one page after another."""
    if not sys.stdout.isatty():
        await _repeat(load, lambda report, history: show(page(report, history, room())))
    # A screen of its own: what is on the terminal is there again afterwards.
    click.echo(_OTHER_SCREEN, nl=False)
    try:
        await _repeat(load, _fill_screen)
    finally:
        click.echo(_FORMER_SCREEN, nl=False)


def _fill_screen(report: Json, history: History) -> None:
    width, height = shutil.get_terminal_size()
    lines = [painted(cropped(each, width)) for each in page(report, history, width, height)]
    click.echo(_HOME + f"{_REST_OF_LINE}\n".join(lines) + _REST_OF_SCREEN, nl=False)


async def _repeat(load: Callable[[], Place], show: Callable[[Json, History], None]) -> NoReturn:
    history = History()
    while True:
        place = load()
        async with connect(place) as remote:
            while load() == place:  # else instances came or went
                show(await _look(place, remote, history), history)
                await asyncio.sleep(_EVERY_S)


async def _look(place: Place, remote: ControlClient, history: History) -> Json:
    found = await status.gather_by(place, remote)
    report = status.to_json(found)
    history.add(report, time.monotonic())
    if found.cluster:
        after = history.events[-1].id if history.events else 0
        history.events.extend(await if_reachable(remote.events(after)) or ())
    return report


def page(report: Json, history: History, width: int, height: int = sys.maxsize) -> list[Line]:
    """Lay out one screen of `status --watch`. The newest events are always on it.

    For lack of room the sparklines are dropped first, then the services, then the tables' end.
    """
    now = datetime.now(UTC).astimezone()
    where = report["data_dir"] or report["control"]["address"]
    top = [line(Cell("boreal  ", "bold"), where, Cell(f"   {now:%H:%M:%S}", "dim")), line()]
    top += status_view.headline(report, width)
    services = [line(), *status_view.services(report, width), *status_view.backup(report, width)]
    tables = [line(), *status_view.instances(report, width)]
    tables += [line(), *status_view.storage(report, width)]
    minute = [line(), *last_minute(report, history, width)]
    happened = [to_line(event) for event in history.events]
    if happened:
        happened = [line(), line(Cell("events", "dim")), *happened]
    least = min(len(happened), 2 + _LEAST_EVENTS)
    for above, below in ((services, minute), (services, []), ([], [])):
        free = height - sum(map(len, (top, above, tables, below)))
        if free >= least:
            break
    free = max(free, least)
    events = [*happened[:2], *happened[2:][-(free - 2) :]] if happened else []
    return [*[*top, *above, *tables][: height - len(below) - len(events)], *events, *below]


def last_minute(report: Json, history: History, width: int) -> list[Line]:
    """The table of the last minute: sparklines of the WAL rate and of each reader's lag."""
    rate = f"log {history.log_bytes_per_s / 2**20:8,.2f} MiB/s"
    writer = next(
        (x["identifier"] for x in report["compute"] if x["name"] == report["writer"]), "-"
    )
    rows = [(writer, rate, Cell(history.log, "cyan"))]
    rows += [
        (
            row["identifier"],
            f"lag {row['lag_ms'] or 0:8,.1f} ms",
            Cell(history.lag(row["name"]), "magenta"),
        )
        for row in report["compute"]
        if row["role"] == "reader"
    ]
    return table((Column("name"), Column(""), Column("the last minute")), rows, width)
