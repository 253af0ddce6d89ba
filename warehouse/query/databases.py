"""The list of a namespace's databases, and its stored form. Pure."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass, replace
from itertools import count
from typing import Final

from warehouse.query.errors import StatementError

DEFAULT_DATABASE: Final = "dev"
DEFAULT_SCHEMA: Final = "public"
_NAME_BYTES: Final = 127
_ALIAS: Final = re.compile(r"db_[0-9a-f]{16}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """One DuckDB file: the replica of a stream, or else writable."""

    alias: str
    """Its name in DuckDB and on disk. It never changes, so a rename disturbs nothing that runs."""
    name: str
    """Its name for users. Case does not matter."""
    integration: str = ""
    source_database: str = ""


@dataclass(frozen=True, slots=True)
class Databases:
    """No two have the same name, alias or stream."""

    all: tuple[Database, ...] = ()

    def named(self, name: str) -> Database | None:
        """Look one up by the user's name."""
        return next((each for each in self.all if each.name.lower() == name.lower()), None)

    def get(self, name: str) -> Database:
        """Raises StatementError."""
        if found := self.named(name):
            return found
        raise StatementError(f'database "{name}" does not exist')

    def of_stream(self, integration: str, source_database: str) -> Database | None:
        """Look one up by what it replicates."""
        wanted = integration, source_database
        return next((x for x in self.all if (x.integration, x.source_database) == wanted), None)

    def free_name(self, wanted: str) -> str:
        """`wanted`, or else with the first free suffix of _2, _3 and so on."""
        names = (wanted if number == 1 else f"{wanted}_{number}" for number in count(1))
        return next(name for name in names if not self.named(name))

    def plus(self, database: Database) -> Databases:
        """Raises StatementError if its name is taken."""
        if self.named(database.name):
            raise StatementError(f'database "{database.name}" already exists')
        return Databases((*self.all, database))

    def without(self, database: Database) -> Databases:
        """It need not be there."""
        return Databases(tuple(each for each in self.all if each.alias != database.alias))

    def renamed(self, database: Database, name: str) -> Databases:
        """Raises StatementError if another has that name."""
        return self.without(database).plus(replace(database, name=name))

    def with_user_names(self, text: str) -> str:
        """A message or a plan of DuckDB, with names in place of aliases."""
        names = {each.alias: each.name for each in self.all}
        return _ALIAS.sub(lambda found: names.get(found[0], "(a dropped database)"), text)

    def encode(self) -> str:
        """The stored form. The data directory's format number covers it."""
        return json.dumps([asdict(each) for each in self.all], indent=1)

    @classmethod
    def decode(cls, text: str) -> Databases:
        """Raises ValueError or TypeError."""
        found = tuple(Database(**each) for each in json.loads(text))
        if not all(_ALIAS.fullmatch(each.alias) for each in found):
            raise ValueError("an alias is malformed")
        return cls(found)


def check_name(name: str) -> None:
    """Raises StatementError unless a user may give it to a database."""
    if not 0 < len(name.encode()) <= _NAME_BYTES or not name.isprintable():
        raise StatementError(f"a database's name has 1 to {_NAME_BYTES} bytes, all printable")
