"""The API's dimension groups, and where the store has their values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from aws_api.insights.samples import STATEMENT, UNKNOWN

LISTED_BYTES: Final = 500
"""Lists have this much of a statement's text."""
_TEXT: Final = f"coalesce(listed(text), '{UNKNOWN}')"
_DB_ID: Final = "coalesce(nullif(db_id, ''), 'pi-' || substr(name, 1, 16))"


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A dimension group."""

    column: str
    """Of the table `load`."""
    dimensions: Mapping[str, str]
    """By full name: an SQL expression over the table `terms`."""

    @property
    def kind(self) -> str:
        """Of its terms."""
        return STATEMENT if self.column == "tokenized" else self.column


def _group(name: str, column: str, /, **expressions: str) -> tuple[str, Group]:
    dimensions = {f"{name}.{short}": expression for short, expression in expressions.items()}
    return name, Group(column=column, dimensions=dimensions)


GROUPS: Final[Mapping[str, Group]] = dict(
    [
        _group("db", "database", name="name"),
        _group("db.application", "application", name="name"),
        _group("db.host", "host", id="name", name="name"),
        _group("db.session_type", "session_type", name="name"),
        _group(
            "db.sql", STATEMENT, id="name", db_id=_DB_ID, statement=_TEXT, tokenized_id="parent"
        ),
        _group("db.sql_tokenized", "tokenized", id="name", db_id=_DB_ID, statement=_TEXT),
        _group("db.user", "user", id="name", name="name"),
        _group("db.wait_event", "wait", name="name", type="parent"),
        _group("db.wait_event_type", "wait", name="parent"),
    ]
)
TOKENIZED: Final = GROUPS["db.sql_tokenized"]
GROUP_OF: Final = {name: group for group in GROUPS.values() for name in group.dimensions}


def listed(text: str | None) -> str | None:
    """The beginning of a statement, as lists have it."""
    return text and text.encode()[:LISTED_BYTES].decode(errors="ignore")
