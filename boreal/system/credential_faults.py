"""The files through which a rehearsal observes a local cluster's logins, and makes them fail.

The agents and the AWS API record events, such as a read of the managed secret, as the modification
times of empty files. They do so only if a rehearsal has created the directory.

A fault is a file that its author has locked. It ends with that lock, so also when its author is
killed, and never has to be undone.
"""

from __future__ import annotations

import fcntl
import math
import os
import re
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Final

from boreal.errors import InvalidToken

DEFAULT_GAP_S: Final = 2.0
"""How long the database has a rotated password before the secret does, in a rehearsal."""
MAX_GAP_S: Final = 60.0
"""The longest such time. The call that rotates the secret must not time out meanwhile."""
_EXPIRY: Final = "token-expiry.lock"
_DELAY: Final = "rotation-delay.lock"
_SIGNED_AT: Final = re.compile(r"X-Amz-Date=(\d{8}T\d{6}Z)")


class CredentialEvent(StrEnum):
    """What has happened to a cluster's credentials. The values are the files' names."""

    SECRET_READ = "secret-read"  # noqa: S105
    """A client has read the managed secret of the master user."""
    PASSWORD_SET = "password-set"  # noqa: S105
    """A rotation has given the database a new password."""
    SECRET_ROTATED = "secret-rotated"  # noqa: S105
    """A rotation has made that password the secret's current one."""
    TOKEN_ACCEPTED = "token-accepted"  # noqa: S105
    """An instance or a proxy has accepted an IAM token."""
    TOKEN_EXPIRED = "token-expired"  # noqa: S105
    """An instance or a proxy has refused a valid IAM token because of `expiring_tokens`."""


@dataclass(frozen=True, slots=True)
class CredentialFaults:
    """The credential events and faults of one cluster. All times are Unix times."""

    directory: Path

    @classmethod
    def of_cluster(cls, data_dir: Path) -> CredentialFaults:
        """Return the events and faults of the local cluster in `data_dir`."""
        return cls(data_dir / "run" / "credentials")

    # --- for the rehearsal -----------------------------------------------------------------------

    def start_recording(self) -> None:
        """Have the cluster's events recorded from now on."""
        self.directory.mkdir(mode=0o700, exist_ok=True)

    def events(self, since: float) -> dict[CredentialEvent, float]:
        """Return the last time of each event that has happened at or after `since`."""
        found = {}
        for event in CredentialEvent:
            with suppress(FileNotFoundError):
                found[event] = (self.directory / event).stat().st_mtime
        return {event: at for event, at in found.items() if at >= since}

    def expiring_tokens(self) -> AbstractContextManager[None]:
        """Return a context in which the IAM tokens that were made before this call count as
        expired.

        This waits for the next full second, because a token's time is no more precise than that.
        """
        cutoff = math.floor(time.time()) + 1
        time.sleep(max(cutoff - time.time(), 0))
        return self._locked(_EXPIRY, cutoff)

    def delaying_rotation(self) -> AbstractContextManager[None]:
        """Return a context in which a rotation waits after `PASSWORD_SET`."""
        return self._locked(_DELAY, time.time())

    @contextmanager
    def _locked(self, name: str, at: float) -> Iterator[None]:
        self.start_recording()
        path = self.directory / name
        path.unlink(missing_ok=True)  # an earlier fault may still have its lock
        with path.open("a") as file:
            os.utime(file.fileno(), (at, at))
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    # --- for the agents and the AWS API ----------------------------------------------------------

    def record(self, event: CredentialEvent) -> None:
        """Record that an event has just happened, if a rehearsal has asked for that."""
        # The kernel's own time stamps may be some milliseconds behind the clock.
        now = time.time()
        with suppress(OSError), (self.directory / event).open("a") as file:
            os.utime(file.fileno(), (now, now))

    def admit_token(self, token: str) -> None:
        """Record the use of a valid IAM token. Raises InvalidToken if it counts as expired."""
        if (cutoff := self._locked_since(_EXPIRY)) and (signed := _SIGNED_AT.search(token)):
            limit = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(cutoff))
            if signed[1] < limit:
                self.record(CredentialEvent.TOKEN_EXPIRED)
                raise InvalidToken(f"a rehearsal has expired the tokens made before {limit}")
        self.record(CredentialEvent.TOKEN_ACCEPTED)

    def delays_rotation(self) -> bool:
        """Whether a rotation must wait before it updates the secret."""
        return self._locked_since(_DELAY) is not None

    def _locked_since(self, name: str) -> float | None:
        """Return the time at which a fault began; None if it is not in effect."""
        with suppress(OSError), (self.directory / name).open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return os.fstat(file.fileno()).st_mtime
        return None
