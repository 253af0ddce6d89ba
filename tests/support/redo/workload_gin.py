"""GIN: both its trees and the pending list, as insertions, VACUUM and a crash leave them."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.support.redo.oracle import run_script
from tests.support.stock_postgres import StockPostgres

STEPS = 30
_ROWS = 24000
_IN_BULK = "SET wal_consistency_checking = 'gin';"
"""The tables' own pages are compared with the files, not record by record."""


def gin_indexes(server: StockPostgres) -> None:
    """Posting trees that split, entries that get long, vacuum of each kind of page."""
    run_script(
        server,
        _IN_BULK
        + """
        CREATE TABLE tagged (id int, a int[]);
        COPY (SELECT i, ARRAY[1, 2 + i % 60] FROM generate_series(1, 22000) i)
            TO PROGRAM 'cat > tags.txt';
        COPY tagged FROM PROGRAM 'cat tags.txt';
        CREATE INDEX tagged_a ON tagged USING gin (a) WITH (fastupdate = off);
        INSERT INTO tagged SELECT i, ARRAY[1, i] FROM generate_series(1, 1200) i;
        CREATE INDEX tagged_later ON tagged USING gin (a)
            WITH (fastupdate = on, gin_pending_list_limit = 64);
        INSERT INTO tagged SELECT i, ARRAY[1, 2, i] FROM generate_series(1, 500) i;
        INSERT INTO tagged SELECT i, '{-1}' FROM generate_series(1, 3000) i;
        SELECT gin_clean_pending_list('tagged_later');
        DELETE FROM tagged WHERE id BETWEEN 2000 AND 21000;
        VACUUM tagged;
        DELETE FROM tagged WHERE id % 2 = 0;
        VACUUM tagged;
        INSERT INTO tagged SELECT i, ARRAY[i, 70000 - i] FROM generate_series(30000, 30400) i;
        """,
    )


def long_entries(server: StockPostgres) -> None:
    """Three keys fill a page, so that the entry tree grows to several levels."""
    run_script(
        server,
        """
        CREATE TABLE searched (v tsvector);
        CREATE INDEX searched_v ON searched USING gin (v);
        INSERT INTO searched SELECT to_tsvector('simple', md5(i::text) || ' w' || i % 9)
            FROM generate_series(1, 250) i;
        VACUUM searched;
        CREATE TABLE long_keys (a text[]);
        CREATE INDEX long_keys_a ON long_keys USING gin (a) WITH (fastupdate = off);
        INSERT INTO long_keys SELECT ARRAY[string_agg(md5(i || ' ' || j), '' ORDER BY j)]
            FROM generate_series(1, 70) i, generate_series(1, 60) j GROUP BY i;
        """,
    )


def at_random(server: StockPostgres, seed: int, steps: int = STEPS) -> None:
    """Rows come and go in a table where some keys have posting trees of several pages.

    VACUUM makes room all over the table, so later rows fall within posting lists that are there.
    """
    choose = random.Random(seed)
    name = f"gin_{seed}"
    run_script(
        server,
        _IN_BULK
        + f"""
        CREATE TABLE {name} (id int, a int[]);
        COPY (SELECT i, ARRAY[0, i % 40] FROM generate_series(1, {_ROWS}) i)
            TO PROGRAM 'cat > rows.txt';
        COPY {name} FROM PROGRAM 'cat rows.txt';
        CREATE INDEX {name}_now ON {name} USING gin (a) WITH (fastupdate = off);
        CREATE INDEX {name}_later ON {name} USING gin (a) WITH (gin_pending_list_limit = 64);
        """
        + "".join(_statement(choose, name) for _ in range(steps)),
    )


def _statement(choose: random.Random, name: str) -> str:
    start = choose.randrange(_ROWS)
    some = f"id BETWEEN {start} AND {start + choose.choice((5, 100, _ROWS // 2))}"
    sparse = f"id % {choose.choice((2, 7, 50))} = 0"
    count, keys = choose.choice(((1, 40), (60, 3), (60, 900), (200, 1)))
    kinds = {
        f"INSERT INTO {name} SELECT {start} + i, ARRAY[i % {keys}, -{start}] "
        f"FROM generate_series(1, {count}) i": 10,
        f"DELETE FROM {name} WHERE {some}": 3,
        f"DELETE FROM {name} WHERE {some} AND {sparse}": 4,
        f"UPDATE {name} SET a = a || {start} WHERE id BETWEEN {start} AND {start} + 20": 4,
        f"VACUUM {name}": 5,
        f"SELECT gin_clean_pending_list('{name}_later')": 2,
    }
    (statement,) = choose.choices(list(kinds), list(kinds.values()))
    return f"{statement};\n"


THEMES: tuple[Callable[[StockPostgres], None], ...] = (gin_indexes, long_entries)
