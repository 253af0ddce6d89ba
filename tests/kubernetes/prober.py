"""Measures for how long new connections fail."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from itertools import takewhile
from typing import Self

from lab.sessions import SqlError, connect

_INTERVAL_S = 0.33
_TIMEOUT_S = 10.0
_SLOW_S = 2.0
_STREAK = 20
"""With one dead pod of two behind a Service, luck gives this streak once in a million."""


@dataclass
class Attempt:
    began_s: float
    ended_s: float | None = None
    error: str = ""


class Prober:
    """Within `with`, connects and queries at a fixed rate, whether or not earlier attempts hang."""

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._attempts: list[Attempt] = []
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stopping.set()
        self._thread.join()

    def is_steady(self, since_s: float) -> bool:
        """Whether the latest attempts, all begun after `since_s`, succeeded without exception."""
        latest = [each for each in self._ended() if each.began_s > since_s][-_STREAK:]
        return len(latest) == _STREAK and not any(each.error for each in latest)

    def errors(self) -> list[str]:
        return [each.error for each in self._ended() if each.error]

    def outage_s(self) -> float:
        """From the first slow or failed attempt, until one succeeded after which none failed."""
        attempts = self._ended()
        hit = [each for each in attempts if each.error or each.ended_s - each.began_s > _SLOW_S]
        if not hit:
            return 0.0
        last_s = max((each.began_s for each in hit if each.error), default=hit[0].began_s)
        return min(each.ended_s for each in attempts if each.began_s > last_s) - hit[0].began_s

    def _ended(self) -> list[Attempt]:
        return list(takewhile(lambda each: each.ended_s, self._attempts))

    def _run(self) -> None:
        with ThreadPoolExecutor(round(2 * _TIMEOUT_S / _INTERVAL_S)) as pool:
            while not self._stopping.is_set():
                self._attempts.append(attempt := Attempt(time.monotonic()))
                pool.submit(self._connect, attempt)
                self._stopping.wait(_INTERVAL_S)

    def _connect(self, attempt: Attempt) -> None:
        try:
            with closing(connect(self._dsn, _TIMEOUT_S)) as session:
                session.run("select 1")
        except SqlError as error:
            attempt.error = str(error).partition("\n")[0] or repr(error)
        attempt.ended_s = time.monotonic()
