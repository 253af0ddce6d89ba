"""Operating-system accounts: the one Boreal runs as, and the one that runs database servers."""

from __future__ import annotations

import os
import pwd
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from boreal.errors import BadUsage

_ACCOUNTS = ("postgres", "nobody")
"""Unprivileged accounts in order of preference."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """An operating-system account."""

    name: str
    uid: int
    gid: int

    @classmethod
    def current(cls) -> Account:
        """The account this process runs as. Raises BadUsage if its user id has none."""
        try:
            return cls._of(pwd.getpwuid(os.geteuid()))
        except KeyError:
            raise BadUsage(
                f"the user id {os.geteuid()} has no account, and a database server needs one. Add "
                "it to /etc/passwd, or run Boreal as another user (in Docker, leave out --user)"
            ) from None

    @classmethod
    def unprivileged(cls) -> Account:
        """The account that runs database servers: the current one, unless that is root."""
        if os.geteuid() != 0:
            return cls.current()
        for name in _ACCOUNTS:
            try:
                return cls._of(pwd.getpwnam(name))
            except KeyError:
                continue
        raise BadUsage(
            "a database server does not run as root, and there is no account "
            f"{' or '.join(_ACCOUNTS)} to run it as. Create one: useradd --system postgres"
        )

    @classmethod
    def _of(cls, entry: pwd.struct_passwd) -> Account:
        return cls(name=entry.pw_name, uid=entry.pw_uid, gid=entry.pw_gid)

    def popen_arguments(self) -> dict[str, Any]:
        """Keyword arguments that make `subprocess` start a child as this account."""
        if self.uid == os.geteuid():
            return {}
        return {"user": self.uid, "group": self.gid, "extra_groups": []}

    def own(self, path: Path | str) -> None:
        """Change the owner of `path` to this account."""
        if self.uid != os.geteuid():
            os.chown(path, self.uid, self.gid, follow_symlinks=False)
