"""Makes the new cluster's full-text indexes find what the source's find.

An index keeps the stopwords of the session that built it. Neither its definition nor the binlog
names them, so both servers are searched for each word that may be one.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name
from boreal.mysql_inspection.session import Row, Session
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.mysql import rows
from data_import.source import note

# ruff: noqa: S608 - the queries are composed of constants, quoted names and words

TOKEN_SETTINGS = ("innodb_ft_min_token_size", "innodb_ft_max_token_size", "ngram_token_size")
OTHER_RESULTS = (
    "may find other rows than the source's, because of the settings of the sessions that built "
    "or filled it. Drop that index on the source, and create it again after --finish"
)
_MAX_STOPWORDS = 1000
_SAMPLED_ROWS = 100
_WORD = re.compile(r"\w{1,84}")
_PARTS = f"""SELECT table_schema, table_name, index_name, column_name
    FROM information_schema.statistics
    WHERE index_type = 'FULLTEXT' AND table_schema {USERS_SCHEMAS} ORDER BY 1, 2, 3, seq_in_index"""
_DEFAULT_STOPWORDS = "SELECT value FROM information_schema.innodb_ft_default_stopword"
_STOPWORD_TABLES = f"""SELECT table_schema, table_name
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS}
        AND ordinal_position = 1 AND CAST(column_name AS BINARY) = 'value' AND data_type = 'varchar'
        AND concat(table_schema, table_name) RLIKE '^[0-9A-Za-z_]+$'"""
"""A query for the tables that InnoDB accepts as lists of stopwords and that have plain names."""
_USE_STOPWORDS = "SET innodb_ft_enable_stopword = %s, innodb_ft_user_stopword_table = %s"


def token_difference(source: Session, target: Session) -> str:
    """Describe the token sizes that differ between the servers, if there are full-text indexes.

    The result is empty otherwise.
    """
    theirs = {name: source.value(f"SELECT @@{name}") for name in TOKEN_SETTINGS}
    odd = [f"{x}={value}" for x, value in theirs.items() if target.value(f"SELECT @@{x}") != value]
    if not odd or not (tables := _indexes(source)):
        return ""
    text = (
        f"set {' '.join(odd)} with `boreal settings` and restart the new cluster, or the "
        "full-text indexes of these tables find other rows than the source's"
    )
    return str(note(text, list(map(str, tables))))


def equalize(source: Session, target: Session, reporter: Reporter) -> None:
    """Rebuild the new cluster's tables whose full-text indexes find other rows than the source's.

    Both servers must have the same rows, and take no writes.

    Failed if no list of stopwords gives the source's results.
    """
    if not (tables := _indexes(source)):
        return
    lists = [Name(*row) for row in source.rows(_STOPWORD_TABLES)]
    stopwords = source.column(_DEFAULT_STOPWORDS)
    for name in lists:
        stopwords += source.column(f"SELECT value FROM {name.sql} LIMIT {_MAX_STOPWORDS}")
    for table, indexes in tables.items():
        searches = [_search(source, table, columns, stopwords) for columns in indexes.values()]
        expected = {search: source.scan(search) for search in searches}
        if not _finds(target, expected):
            _rebuild(target, table, lists, expected)
            rows.check_copy(source, target, table)  # its stored columns were computed again
            reporter.notice(printable(f"{table} was rebuilt with the source's stopwords"))


def _indexes(session: Session) -> Mapping[Name, Mapping[str, list[str]]]:
    found: dict[Name, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for schema, table, index, column in session.rows(_PARTS):
        found[Name(schema, table)][index].append(quote_name(column))
    return found


def _search(source: Session, table: Name, columns: Sequence[str], stopwords: list[str]) -> str:
    """A query that counts the matches of each stopword, and of a stored word of each length."""
    listed = ", ".join(columns)
    sample = f"SELECT LEFT(CONCAT_WS(' ', {listed}), 1000) FROM {table.sql} LIMIT {_SAMPLED_ROWS}"
    by_length = {len(word): word for word in _WORD.findall(" ".join(source.column(sample)))}
    words = {*by_length.values(), *_WORD.findall(" ".join(filter(None, stopwords)))}
    count = f"SELECT COUNT(*) FROM {table.sql} WHERE MATCH ({listed}) AGAINST"
    return " UNION ALL ".join(f"{count} ('{word}' IN BOOLEAN MODE)" for word in sorted(words))


def _finds(target: Session, expected: Mapping[str, list[Row]]) -> bool:
    return all(target.scan(search) == counts for search, counts in expected.items())


def _rebuild(
    target: Session, table: Name, lists: Collection[Name], expected: Mapping[str, list[Row]]
) -> None:
    try:
        target.rows("SET time_zone = DEFAULT")  # for generated values, as in the first copy
        for stopwords in ((0, None), (1, None), *((1, f"{x.schema}/{x.name}") for x in lists)):
            target.rows(_USE_STOPWORDS, stopwords)
            target.rows(f"ALTER TABLE {table.sql} FORCE, ALGORITHM = COPY")
            if _finds(target, expected):
                return
    finally:
        target.rows(_USE_STOPWORDS % ("DEFAULT", "NULL") + ", time_zone = '+00:00'")
    raise Failed(printable(f"a full-text index of {table} {OTHER_RESULTS}"))
