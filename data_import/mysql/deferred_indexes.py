"""Drops an empty table's secondary indexes before its rows are copied, and adds them afterwards.

Building an index from sorted rows takes a fraction of the time and the WAL of inserting into it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import takewhile

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.definition_reader import SET_FOR_TABLES
from boreal.mysql_inspection.inventory import Name
from boreal.mysql_inspection.session import Session, SqlFailed
from boreal.operations.printable import printable
from data_import.mysql.literals import COMPUTES, QUOTED

_NAME = r"`(?:[^`]|``)*`"
_LINE = re.compile(rf"(?:{QUOTED}|[^\n])+", re.DOTALL)
_INDEX = re.compile(rf"KEY (?P<name>{_NAME}) \((?P<column>{_NAME})")
_FOREIGN_KEY = re.compile(rf"CONSTRAINT (?P<name>{_NAME}) FOREIGN KEY ")
_COUNTER = re.compile(r" AUTO_INCREMENT=\d+")
_NEEDING_AN_INDEX = """SELECT referenced_column_name FROM information_schema.key_column_usage
    WHERE referenced_table_schema = %s AND referenced_table_name = %s
    UNION SELECT column_name FROM information_schema.columns
    WHERE table_schema = %s AND table_name = %s AND extra LIKE '%%auto_increment%%'"""
_SORT_BUFFER_BYTES = 32 * 2**20


@dataclass(frozen=True, slots=True, kw_only=True)
class Alterations:
    """The clauses of ALTER TABLE that drop some of a table's keys, and those that restore them."""

    drop: list[str]
    add: list[str]


def plan(definition: str, indexed_columns: Collection[str]) -> Alterations | None:
    """Choose the indexes to defer, from SHOW CREATE TABLE; None if there are none. Pure.

    An index stays if it is unique, spatial or begins with one of `indexed_columns`. So do all that
    precede it, since an added index comes last. Foreign keys need their indexes, and go with them.
    """
    # An expression's result may depend on the session, and a full-text index adds a hidden one.
    if COMPUTES.search(definition) or "DEFAULT (" in definition or "FULLTEXT KEY" in definition:
        return None
    lines = [line.strip().removesuffix(",") for line in _LINE.findall(definition)]
    needed = {quote_name(column).casefold() for column in indexed_columns}

    def can_wait(index: re.Match[str] | None) -> bool:
        return index is not None and index["column"].casefold() not in needed

    last_first = (_INDEX.match(x) for x in reversed(lines) if x.startswith(("KEY ", "SPATIAL ")))
    indexes = [index for index in takewhile(can_wait, last_first) if index][::-1]
    if not indexes:
        return None
    foreign_keys = [key for key in map(_FOREIGN_KEY.match, lines) if key]
    return Alterations(
        drop=[f"DROP FOREIGN KEY {key['name']}" for key in foreign_keys]
        + [f"DROP KEY {index['name']}" for index in indexes],
        add=[f"ADD {key.string}" for key in (*indexes, *foreign_keys)],
    )


class DeferredIndexes:
    """The indexes that tables of the new cluster lack while they are filled.

    Only this object knows them, so an import that is interrupted meanwhile has to start over.
    """

    def __init__(self, target: Session, tables: Iterable[Name]) -> None:
        """Drop the indexes of these empty tables. It needs `target` as a session of its own."""
        self._target = target
        self._missing: dict[Name, tuple[str, list[str]]] = {}
        target.rows(f"{SET_FOR_TABLES}, innodb_ddl_buffer_size = {_SORT_BUFFER_BYTES}")
        # All are planned first, because dropping a foreign key hides what its parent needs.
        plans = {name: self._plan(name) for name in tables}
        for name, (definition, alterations) in plans.items():
            if alterations:
                self._alter(name, alterations.drop)
                self._missing[name] = definition, alterations.add

    def add(self, name: Name) -> None:
        """Build the indexes that a table lacks, if any. Raises Failed if its definition changes."""
        if name not in self._missing:
            return
        definition, clauses = self._missing.pop(name)
        self._alter(name, clauses)
        if self._definition(name) != definition:
            text = f"adding the indexes of {name} has changed its definition; import a dump instead"
            raise Failed(printable(text))

    def _plan(self, name: Name) -> tuple[str, Alterations | None]:
        definition = self._definition(name)
        columns = self._target.column(_NEEDING_AN_INDEX, 2 * (name.schema, name.name))
        return definition, plan(definition, columns)

    def _definition(self, name: Name) -> str:
        definition, separator, options = inventory.definition(self._target, name).rpartition("\n)")
        return definition + separator + _COUNTER.sub("", options, count=1)

    def _alter(self, name: Name, clauses: Iterable[str]) -> None:
        try:
            self._target.rows(f"ALTER TABLE {name.sql} {', '.join(clauses)}")
        except SqlFailed as error:
            raise error.during(f"indexing {name}") from None
