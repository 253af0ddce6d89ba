"""The API's dimension groups, and where the store has their values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from aws_api.insights.samples import STATEMENT, UNKNOWN

LISTED_BYTES: Final = 500
"""How many bytes of a statement's text appear in lists."""
_TEXT: Final = f"coalesce(listed(decrypted(text)), '{UNKNOWN}')"
_DB_ID: Final = "coalesce(nullif(db_id, ''), 'pi-' || substr(name, 1, 16))"


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A dimension group of Performance Insights, such as `db.wait_event`."""

    column: str
    """The column of the table `load` that refers to this dimension group's values in `terms`."""
    dimensions: Mapping[str, str]
    """The SQL expression over the table `terms` for each dimension, by the dimension's full
    name.
    """

    @property
    def kind(self) -> str:
        """The value of `terms.kind` under which this dimension group's values are stored."""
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
    """A statement's text, truncated to `LISTED_BYTES` for lists."""
    return text and text.encode()[:LISTED_BYTES].decode(errors="ignore")
