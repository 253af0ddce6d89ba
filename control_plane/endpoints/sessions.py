"""Tracks handed-over and relayed sessions, to end those of a deposed writer or a lost reader.

A frozen writer cannot tell its clients that it was deposed, nor can a reader whose machine is gone,
so they would wait forever. This process therefore keeps an unused duplicate of each connection,
together with the Unix socket it was handed over on (the carrier). It closes both when the carrier
closes, which means that the backend has exited. To end a session it shuts the duplicate down.

Sessions from before this process started are not tracked.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from boreal.observability import logs
from boreal.types import InstanceName
from control_plane.endpoints.hangups import Hangups
from control_plane.endpoints.load_balancing import Route
from control_plane.endpoints.relay import Relay

_LOST_S = 25.0
"""How long a reader must stay lost before its sessions are ended. The control plane reports a loss
after 2 s, but such a reader may still serve well. It also exceeds the time that `routing_watch`
needs to notice a silent control plane, which cancels these timers."""
_GRACE_S = 0.5

_log = logs.Log()


class Silencer(Protocol):
    """Keeps a lost writer's client connections open but silent, instead of closing them."""

    def silence(self, client: socket.socket, unless_serving: Route | None) -> None:
        """Take over a client's socket and drop its packets. Close it instead if the server at the
        route `unless_serving` still answers.
        """


@dataclass(slots=True, eq=False)
class _Session:
    """A tracked session."""

    instance: InstanceName
    of_writer: bool
    """Whether the instance was the writer at some time during the session."""
    end: Callable[[], None]
    """A function that disconnects the client."""
    release: Callable[[], None]
    """A function that closes this process's descriptors of the session."""
    copy_client: Callable[[], socket.socket | None]
    """A function that duplicates the client's socket. It returns None if a relay has lost the
    client, or still has data for it.
    """
    is_stale: bool
    """Whether the session was opened at a reader to which the writer endpoint still led."""


class Sessions:
    """Tracks up to `limit` open sessions, to end those of a deposed writer or a lost reader."""

    def __init__(self, hangups: Hangups, limit: int, *, lost_s: float = _LOST_S) -> None:
        self._hangups = hangups
        self._limit = limit
        self._lost_s = lost_s
        self._lost: dict[InstanceName, asyncio.TimerHandle] = {}
        """The timer that ends the sessions of each lost instance."""
        self._sessions: set[_Session] = set()
        self.opened = Counter[InstanceName]()
        """How many sessions each instance has been given."""
        self.on_cancel: Callable[[socket.socket, Route], None] = lambda _carrier, _route: None
        """A callback for a cancel request that an instance has decrypted. It gets the handover
        socket from which the request can be read, and the instance's route.
        """
        self.ends_at_promotion = False
        """Whether a reader's sessions end when it becomes the writer, as on Aurora."""
        self.silencer: Silencer | None = None
        self.writer_endpoint: str | None = None
        """The instance that the writer endpoint leads to while Aurora's stale DNS is imitated. It
        can be a reader.
        """

    def __len__(self) -> int:
        return len(self._sessions)

    @property
    def full(self) -> bool:
        """Whether the session limit is reached.

        Handed-over sessions then go untracked, and relays must be refused.
        """
        return len(self._sessions) >= self._limit

    @property
    def stale(self) -> int:
        """The number of open sessions that began at a reader while the writer endpoint led to
        it.
        """
        return sum(session.is_stale for session in self._sessions)

    @property
    def at_writer(self) -> int:
        """The number of open sessions on a writer."""
        return sum(session.of_writer for session in self._sessions)

    def track(self, client: socket.socket, carrier: socket.socket, route: Route) -> None:
        """Track a connection that an instance took. Duplicates both sockets."""
        if self.full:
            return
        copy, carrier_copy = client.dup(), carrier.dup()

        def end() -> None:
            with suppress(OSError):  # the client was first
                copy.shutdown(socket.SHUT_RDWR)

        def release() -> None:
            self._hangups.forget(carrier_copy)
            carrier_copy.close()
            copy.close()

        def hung_up() -> None:
            with suppress(OSError):  # the backend was killed
                if carrier_copy.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                    self.on_cancel(carrier_copy, route)
            self._silence(session, unless_serving=route)
            self._drop(session)

        session = self._add(route, end, release, copy.dup)
        self._hangups.watch(carrier_copy, hung_up)

    def relayed(self, route: Route) -> Relay:
        """Create a relay to the instance of `route`, and track it as a session until it ends."""
        relay = Relay(self._hangups, lambda: self._sessions.discard(session))
        session = self._add(route, relay.end, relay.end, relay.copy_client)

        def server_closed() -> None:
            if self._silence(session, unless_serving=route):
                self._drop(session)

        relay.on_server_eof = server_closed
        return relay

    def set_writer(self, writer: InstanceName) -> None:
        """End the sessions of every former writer."""
        deposed, promoted = [], []
        for session in self._sessions:
            if session.instance != writer and session.of_writer:
                deposed.append(session)
            elif session.instance == writer and not session.of_writer:
                if self.ends_at_promotion:
                    promoted.append(session)
                else:
                    session.of_writer = True
        self._end(deposed, f"{writer} is the writer now")
        self._end(promoted, f"{writer} was promoted")

    def end_writers(self, why: str) -> None:
        """End the sessions of every writer."""
        self._end([session for session in self._sessions if session.of_writer], why)

    def end_all(self, why: str) -> None:
        """End every session."""
        self._end(list(self._sessions), why)

    def set_lost(self, lost: frozenset[InstanceName]) -> None:
        """Start a timer for each newly lost instance, and cancel those of the others."""
        for instance in self._lost.keys() - lost:
            self._lost.pop(instance).cancel()
        loop = asyncio.get_running_loop()
        for instance in lost - self._lost.keys():
            self._lost[instance] = loop.call_later(self._lost_s, self._start_grace, instance)

    def close(self) -> None:
        """Stop tracking. Handed-over sessions continue; relayed ones end."""
        for timer in self._lost.values():
            timer.cancel()
        for session in tuple(self._sessions):
            self._drop(session)

    def _add(
        self,
        route: Route,
        end: Callable[[], None],
        release: Callable[[], None],
        copy_client: Callable[[], socket.socket | None],
    ) -> _Session:
        is_stale = not route.writer and route.instance == self.writer_endpoint
        session = _Session(route.instance, route.writer, end, release, copy_client, is_stale)
        self._sessions.add(session)
        self.opened[route.instance] += 1
        return session

    def _silence(self, session: _Session, unless_serving: Route | None) -> bool:
        """Pass a writer's session to the `Silencer`, if there is one, so that the client gets no
        more packets; return whether that was done.
        """
        if self.silencer is None or not session.of_writer:
            return False
        try:
            client = session.copy_client()
        except OSError:  # no descriptor is left
            return False
        if client is not None:
            self.silencer.silence(client, unless_serving)
        return client is not None

    def _start_grace(self, lost: InstanceName) -> None:
        """Wait a little longer before ending a lost reader's sessions.

        This process may have been frozen while the timer ran, so a new routing gets time to arrive.
        """
        self._lost[lost] = asyncio.get_running_loop().call_later(_GRACE_S, self._give_up, lost)

    def _give_up(self, lost: InstanceName) -> None:
        # A writer's sessions go on until there is another one: it may serve without heartbeats.
        theirs = [
            session
            for session in self._sessions
            if session.instance == lost and not session.of_writer
        ]
        self._end(theirs, f"{lost} sends no heartbeats")

    def _end(self, sessions: list[_Session], why: str) -> None:
        for session in sessions:
            if not self._silence(session, unless_serving=None):
                session.end()
            self._drop(session)
        if sessions:
            _log.info("sessions were ended", why=why, count=len(sessions))

    def _drop(self, session: _Session) -> None:
        self._sessions.discard(session)
        session.release()
