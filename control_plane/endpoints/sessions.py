"""The sessions that were handed over or are relayed, as far as this process has to do with them.

What was handed over PostgreSQL serves alone. But a writer that was frozen (its machine, its
process) and deposed meanwhile cannot tell its clients so, and they would wait for it as long as
they live; and of a reader whose machine is gone nobody would tell them. So a copy of each
connection is kept, unused, beside the carrier it was handed over with, and closed when the carrier
ends, for then PostgreSQL's process has ended. When another instance becomes the writer, or nothing
is heard of a reader for long, its sessions are ended by that copy, or by their relay.

What this process does not know of, because it was started since, only PostgreSQL can end.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from boreal.observability import logs
from boreal.types import InstanceName
from control_plane.endpoints.choice import Route
from control_plane.endpoints.hangups import Hangups
from control_plane.endpoints.relay import Relay

_LOST_S = 25.0
"""Much longer than the control plane takes to count an instance as lost (2 s): a reader it misses
may serve well, and whom to lead new connections to is a smaller question than which ones to end.
And longer than it takes to notice that the control plane itself is silent (`watch`):
then what it said last counts no more."""
_NEWS_S = 0.5

_log = logs.Log()


@dataclass(slots=True, eq=False)
class _Session:
    """One of them."""

    instance: InstanceName
    of_writer: bool
    """The instance was the writer at some time of the session."""
    end: Callable[[], None]
    """Hangs up on the client."""
    release: Callable[[], None]
    """Lets go of what this process has of it."""


class Sessions:
    """Those whose end has not been seen yet; `most` of them at most."""

    def __init__(self, hangups: Hangups, most: int, *, lost_s: float = _LOST_S) -> None:
        self._hangups = hangups
        self._most = most
        self._lost_s = lost_s
        self._lost: dict[InstanceName, asyncio.TimerHandle] = {}
        """For each what ends its sessions, or has."""
        self._sessions: set[_Session] = set()

    def __len__(self) -> int:
        return len(self._sessions)

    @property
    def full(self) -> bool:
        """Whether there are as many as may be. What is handed over then is not kept; what would be
        relayed must be refused.
        """
        return len(self._sessions) >= self._most

    def keep(self, client: socket.socket, carrier: socket.socket, route: Route) -> None:
        """A connection was taken by the instance of `route`. Copies both sockets."""
        if self.full:
            return
        copy, line = client.dup(), carrier.dup()

        def end() -> None:
            with suppress(OSError):  # the client was first
                copy.shutdown(socket.SHUT_RDWR)

        def release() -> None:
            self._hangups.forget(line)
            line.close()
            copy.close()

        session = _Session(route.instance, route.writer, end, release)
        self._sessions.add(session)
        self._hangups.watch(line, lambda: self._drop(session))

    def relayed(self, route: Route) -> Relay:
        """A new relay to the instance of `route`, kept until it ends."""
        relay = Relay(self._hangups, lambda: self._sessions.discard(session))
        session = _Session(route.instance, route.writer, relay.end, relay.end)
        self._sessions.add(session)
        return relay

    def writer_is(self, writer: InstanceName) -> None:
        """End the sessions of every former writer."""
        deposed = []
        for session in self._sessions:
            if session.instance == writer:
                session.of_writer = True
            elif session.of_writer:
                deposed.append(session)
        self._end(deposed, f"{writer} is the writer now")

    def lost_are(self, lost: frozenset[InstanceName]) -> None:
        """End the sessions of those that stay among the lost."""
        for instance in self._lost.keys() - lost:
            self._lost.pop(instance).cancel()
        loop = asyncio.get_running_loop()
        for instance in lost - self._lost.keys():
            self._lost[instance] = loop.call_later(self._lost_s, self._look_again, instance)

    def close(self) -> None:
        """Keep none any more. What was handed over goes on; what is relayed ends here."""
        for timer in self._lost.values():
            timer.cancel()
        for session in tuple(self._sessions):
            self._drop(session)

    def _look_again(self, lost: InstanceName) -> None:
        """The time is over, but it may have passed while this process was stopped: then there is
        news to be read first."""
        self._lost[lost] = asyncio.get_running_loop().call_later(_NEWS_S, self._give_up, lost)

    def _give_up(self, lost: InstanceName) -> None:
        # A writer's sessions go on until there is another one: it may serve though nobody hears it.
        theirs = [
            session
            for session in self._sessions
            if session.instance == lost and not session.of_writer
        ]
        self._end(theirs, f"nothing is heard of {lost}")

    def _end(self, sessions: list[_Session], why: str) -> None:
        for session in sessions:
            session.end()
            self._drop(session)
        if sessions:
            _log.info("sessions were ended", why=why, count=len(sessions))

    def _drop(self, session: _Session) -> None:
        self._sessions.discard(session)
        session.release()
