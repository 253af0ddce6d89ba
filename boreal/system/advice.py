"""Completes the commands that a message advises, so that they work as typed.

A message names a command in backquotes, such as `boreal add-reader`. Typed like that, it acts on
the first cluster of the default fleet. So the process that knows the cluster or the fleet adds its
option, where the message leaves that process.
"""

import re
import shlex
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from boreal.names import FIRST

CLUSTER_VERBS: Final = (
    *("wait", "psql", "pg_dump", "pg_restore", "pgbench", "pg_repack", "mysql", "mysqldump"),
    *("dsn", "exec", "status", "top", "events", "logs", "cost", "verify", "add-reader"),
    *("remove-reader", "failover", "capacity", "settings", "upgrade", "maintenance", "history"),
    *("backtrack", "blue-green create", "blue-green switchover", "blue-green delete"),
    *("backups retention", "global create", "global add", "integration create"),
    *("kill", "pause", "resume", "restart"),
)
"""The verbs that take `--cluster`, but for `up` and `down`, which without it mean the fleet."""
WITHOUT_DATA_DIR: Final = ("experiment", "rehearse", "certificates", "aws-keys", "health", "docs")
"""The verbs that are not about an existing fleet."""
_COMMAND: Final = re.compile(r"`boreal ([a-z][^`]*?)( -- [^`]*)?`")
_NAMES_FLEET: Final = re.compile(r"--data-dir|--offline")
_FLEET_PROCESS: Final = re.compile(r" (control|aws|replicator|warehouse|sn-[0-9]+)$")


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """The cluster and the fleet that a message is about; empty for the defaults."""

    cluster: str = ""
    data_dir: str = ""

    def complete(self, text: str) -> str:
        """Add `--cluster` and `--data-dir` to each command in `text` that takes and lacks them.

        A command that names a fleet is left as it is, since that may be another one.
        """
        return _COMMAND.sub(lambda found: f"`boreal {self._with(found[1])}{found[2] or ''}`", text)

    def _with(self, command: str) -> str:
        if _NAMES_FLEET.search(command) or _is_one_of(command, WITHOUT_DATA_DIR):
            return command
        options = ["--data-dir", self.data_dir] if self.data_dir else []
        is_settled = "--cluster" in command or _FLEET_PROCESS.search(command)
        if (
            self.cluster not in {"", FIRST}
            and _is_one_of(command, CLUSTER_VERBS)
            and not is_settled
        ):
            options += ["--cluster", self.cluster]
        return f"{command} {shlex.join(options)}".rstrip()


def _is_one_of(command: str, verbs: tuple[str, ...]) -> bool:
    return any(f"{command} ".startswith(f"{verb} ") for verb in verbs)


selected: ContextVar[Selection] = ContextVar("selected", default=Selection())  # noqa: B039 - frozen
"""What the command line's `--cluster` and `--data-dir` select."""


def advice(text: str) -> str:
    """Return a message of Boreal's with the selecting options added to the commands it names."""
    return selected.get().complete(text)
