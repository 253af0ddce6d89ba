"""The ids and texts under which statements are reported. Pure."""

from __future__ import annotations

import hashlib
from typing import Final, NamedTuple

from boreal.engines.sql_text import Dialect, is_sensitive, tokenized
from compute_node.sampling import MAX_TEXT_BYTES, ActiveSession

_MAX_KNOWN: Final = 2000


class Text(NamedTuple):
    """A statement text that is safe to report, and its id. Both are empty if the text is
    unknown.
    """

    id: str = ""
    text: str = ""


class Statement(NamedTuple):
    """A running statement: its SQL text, its tokenized text, and the server's id for it."""

    sql: Text
    tokenized: Text
    engine_id: str


class Statements:
    """The tokenized statements of one server.

    A tokenized id derives from the engine's id, so samples and statistics agree on it, on every
    instance. A statement that has no engine id yet, such as one that waits for a table lock while
    it is parsed, gets that of an earlier statement with the same tokenized text.
    """

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._texts: dict[str, str] = {}
        """Tokenized texts by engine id."""
        self._from_engine: dict[str, None] = {}
        """The engine ids whose text is the server's own, and not that of a sampled statement."""
        self._engine_ids: dict[str, str] = {}
        """The engine ids, by the hash of their tokenized text."""

    def of(self, session: ActiveSession) -> Statement:
        """The statement that a session runs."""
        text, engine_id = _clipped(session.text), session.engine_id
        sensitive = is_sensitive(text)
        plain = ""
        if sensitive or engine_id not in self._texts:
            plain = tokenized(text, self._dialect)
            engine_id = engine_id or self._engine_ids.get(_hash(plain), "")
            if engine_id and plain and engine_id not in self._texts:
                self._remember(engine_id, plain)
        if session.engine_text and not self.has_engine_text(engine_id):
            self.set_engine_text(engine_id, session.engine_text)
        return Statement(
            sql=_named("sql", plain if sensitive else text),
            tokenized=self.tokenized(engine_id) if engine_id else _named("tokenized", plain),
            engine_id=engine_id,
        )

    def tokenized(self, engine_id: str) -> Text:
        """The tokenized statement for an engine id. Its text is empty if it is unknown."""
        return Text(_hash(f"engine {engine_id}"), self._texts.get(engine_id, ""))

    def has_engine_text(self, engine_id: str) -> bool:
        """Whether the server's own text for `engine_id` is already known."""
        return engine_id in self._from_engine and engine_id in self._texts

    def set_engine_text(self, engine_id: str, text: str) -> None:
        """Record the server's own text for `engine_id`, tokenized.

        PostgreSQL's text keeps the literals of utility statements.
        """
        self._remember(engine_id, tokenized(_clipped(text), self._dialect))
        _put(self._from_engine, engine_id, None)

    def _remember(self, engine_id: str, plain: str) -> None:
        self._from_engine.pop(engine_id, None)
        _put(self._texts, engine_id, plain)
        _put(self._engine_ids, _hash(plain), engine_id)


def _put[Value](bounded: dict[str, Value], key: str, value: Value) -> None:
    bounded[key] = value
    if len(bounded) > _MAX_KNOWN:
        del bounded[next(iter(bounded))]


def _clipped(text: str) -> str:
    return text.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")


def _named(kind: str, text: str) -> Text:
    return Text(_hash(f"{kind} {text}"), text) if text else Text()


def _hash(text: str) -> str:
    return hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest().upper()
