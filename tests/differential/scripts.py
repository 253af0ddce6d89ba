"""Reads the SQL scripts in sql/.

A script begins with a line `-- [NAME] option=value flag`, whose options are fields of `Script`. A
statement begins at the margin and continues on indented lines. `<word>` is a placeholder.
"""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache
from pathlib import Path

ADMIN, OWNER, USER, GUEST = "app_admin", "app_owner", "app_user", "app Guest"
DATABASE, SECOND_DATABASE = "shop", "Sales Reports"
PASSWORD, OTHER_PASSWORD = "first-password", "second-password"


class Kind(StrEnum):
    WRITES = "writes"
    """Fits into any transaction, and uses no counter."""
    SESSION = "session"
    """Has its own transactions, or depends on the session's state."""
    CASCADES = "cascades"
    """Needs a Boreal writer if it is replicated: a stock server's binlog stops its replicas."""
    MIGRATION = "migration"
    ACCOUNTS = "accounts"


@dataclass(frozen=True, kw_only=True)
class Script:
    name: str
    statements: tuple[str, ...]
    user: str = OWNER
    database: str = DATABASE
    kind: Kind = Kind.WRITES
    weight: float = 1
    pins: bool = False
    """A proxy keeps the connection for this client, which therefore disconnects afterwards."""

    def filled(self, **values):
        """This script with values for its placeholders."""
        statements = (
            re.sub(r"<(\w+)>", lambda match: str(values[match[1]]), each)
            for each in self.statements
        )
        return replace(self, statements=tuple(statements))


_OPTION_TYPES = {"kind": Kind, "weight": float, "pins": lambda _: True}


@cache
def read_scripts(engine, file):
    text = (Path(__file__).parent / "sql" / f"{engine}-{file}.sql").read_text()
    scripts = []
    for name, header, body in re.findall(r"^-- \[(.+?)\](.*)\n((?:.+\n)+)", text, re.MULTILINE):
        words = (word.partition("=") for word in shlex.split(header))
        options = {key: _OPTION_TYPES.get(key, str)(value) for key, _, value in words}
        statements = tuple(re.sub(r"\n +", " ", body).splitlines())
        scripts.append(Script(name=name, statements=statements, **options))
    return scripts


def named_script(engine, name):
    scripts = (*read_scripts(engine, "schema"), *read_scripts(engine, "catalog"))
    return {script.name: script for script in scripts}[name]
