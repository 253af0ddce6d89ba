"""The test databases of one server, which are made and dropped while tests run."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from boreal.testing.template import Template


class Databases:
    """Hands out copies of a template database, one at a time.

    Besides the copy in use, the server has at most the next one and the previous one. A thread with
    a connection of its own makes the first, and another drops the second. After any error the
    server must be replaced.
    """

    def __init__(self, copier: Template, dropper: Template) -> None:
        """Begin the first copy. The two connections are to the same server."""
        self._first_lsn = dropper.lsn()
        self._copier, self._dropper = _Worker(copier), _Worker(dropper)
        self._next = self._copier.submit(_copy)
        self._dropped: Future[bool] | None = None

    def take(self) -> str:
        """Return the name of an unused copy, and begin the next. Raises the error of its making."""
        name = self._next.result()
        self._next = self._copier.submit(_copy)
        return name

    def give_back(self, name: str, *, max_wal_bytes: int) -> bool:
        """End the sessions of a copy, and have it dropped. Raises the error of the previous drop.

        Returns False if the server must be replaced: it has written `max_wal_bytes`, or a copy
        cannot be dropped.
        """
        if self._dropped and not self._dropped.result():
            return False
        template = self._dropper.template  # its thread is idle now
        if template.lsn() - self._first_lsn >= max_wal_bytes:
            return False
        is_isolated = template.isolate(name)
        self._dropped = self._dropper.submit(lambda template: template.drop(name))
        return is_isolated or self._dropped.result()

    def close(self) -> None:
        """Close the connections as soon as their statements have ended, without waiting."""
        self._copier.close()
        self._dropper.close()


class _Worker:
    """A thread that runs jobs on one connection, in order."""

    def __init__(self, template: Template) -> None:
        self.template = template
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="boreal_database")

    def submit[T](self, job: Callable[[Template], T]) -> Future[T]:
        return self._thread.submit(job, self.template)

    def close(self) -> None:
        self._thread.submit(self.template.close)
        self._thread.shutdown(wait=False)


def _copy(template: Template) -> str:
    name = f"test_{secrets.token_hex(6)}"
    template.copy(name)
    return name
