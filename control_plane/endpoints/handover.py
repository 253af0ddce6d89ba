"""Passes a client connection's descriptor to an instance over a Unix socket (SCM_RIGHTS).

compute_node/engines/shim/carrier.h is the receiver. It describes the protocol, and why no two
instances can get the same client.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Self

from boreal.system.socket_paths import ShortPaths

_MESSAGE = b"\0"


class Outcome(Enum):
    """The result of offering a client connection to an instance."""

    TAKEN = "taken"
    """The instance owns the connection now."""
    REFUSED = "refused"
    """The instance does not listen, or ended before it answered."""
    BUSY = "busy"
    """The instance's backlog is full."""
    WITHDRAWN = "withdrawn"
    """The offer was not answered, and the instance cannot get the connection any more."""


class Offer:
    """A connection offered to one instance. A context manager; no method blocks.

    Leaving it unanswered withdraws it too, but then it is unknown whether it was taken.
    """

    def __init__(self, client: socket.socket, handover: str) -> None:
        self._client = client
        self._path = Path(handover)
        self.carrier = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        """The Unix socket that carries the descriptor. It is readable once the instance answers."""
        self.carrier.setblocking(False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.carrier.close()

    def make(self) -> Outcome | None:
        """Send the connection's descriptor to the instance. Return None if an answer is pending."""
        try:
            with ShortPaths() as short:
                self.carrier.connect(str(short.of(self._path)))
            socket.send_fds(self.carrier, [_MESSAGE], [self._client.fileno()])
        except BlockingIOError:
            return Outcome.BUSY
        except OSError:
            return Outcome.REFUSED
        return None

    def answer(self) -> Outcome | None:
        """Return the instance's answer to the offer, or None if there is none yet."""
        try:
            return Outcome.TAKEN if self.carrier.recv(1) else Outcome.REFUSED
        except BlockingIOError:
            return None
        except OSError:
            return Outcome.REFUSED

    def withdraw(self) -> Outcome:
        """Withdraw the offer. Return TAKEN if the instance had taken the connection already."""
        with suppress(OSError):  # the other end is gone, and with it the offer
            self.carrier.shutdown(socket.SHUT_RDWR)
        return Outcome.TAKEN if self.answer() is Outcome.TAKEN else Outcome.WITHDRAWN
