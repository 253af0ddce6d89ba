"""Full-text search of the manual, by SQLite's FTS5. Each search builds its index in memory."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from boreal_cli.manual import pages

_MAX_MATCHES: Final = 8
_STOP_WORDS: Final = re.compile(
    "an?|and|are|can|do|does|for|how|i|in|is|it|my|of|on|the|to|what|when|which|why|with"
)
"""Words of a question that say nothing about its subject."""
_MARKUP: Final = re.compile(r"\[(?=[^]]*\]\()|\]\([^)]*\)|^```.*|^\|[-|]+$|[`|]|\*\*", re.MULTILINE)
_CREATE: Final = """create virtual table sections
    using fts5(title, heading, body, weight unindexed, tokenize = porter)"""
_SELECT: Final = """select rowid, snippet(sections, 2, '', '', '...', 24) from sections
    where sections match ? order by bm25(sections, 2, 5, 1) * weight limit ?"""
_INTERNALS_WEIGHT: Final = 0.6
"""The factor for the scores of the internals, which answer fewer users' questions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Match:
    """A section that a search has found."""

    section: pages.Section
    page_title: str
    excerpt: str


def best_matches(words: str) -> list[Match]:
    """The sections that have any of the words, the best first. No word is taken for an operator."""
    if not (query := _query(words)):
        return []
    sections = [section for name in pages.names() for section in pages.sections(name)]
    titles = {section.page: section.heading for section in sections if section.is_whole_page}
    rows = (
        (
            number,
            f"{section.page} {titles[section.page]}",
            section.heading,
            " ".join(_MARKUP.sub("", section.own_text).split()),
            _INTERNALS_WEIGHT if section.page.startswith("internals/") else 1,
        )
        for number, section in enumerate(sections)
    )
    with closing(sqlite3.connect(":memory:")) as index:
        index.execute(_CREATE)
        index.executemany(
            "insert into sections (rowid, title, heading, body, weight) values (?, ?, ?, ?, ?)",
            rows,
        )
        return [
            Match(section=sections[number], page_title=titles[sections[number].page], excerpt=text)
            for number, text in index.execute(_SELECT, (query, _MAX_MATCHES))
        ]


def _query(words: str) -> str:
    """An FTS5 query with a quoted phrase for each word, so that `rds.force_ssl` stays together."""
    phrases = [" ".join(re.findall(r"[^\W_]+", word)) for word in words.lower().split()]
    phrases = [phrase for phrase in dict.fromkeys(phrases) if phrase]
    specific = [phrase for phrase in phrases if not _STOP_WORDS.fullmatch(phrase)]
    return " OR ".join(f'"{phrase}"' for phrase in specific or phrases)
