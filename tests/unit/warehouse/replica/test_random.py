"""Goal: after any transactions the views equal a plain model, also when the WAL is replayed.

Method: seeded random changes, DDL and rollbacks go to a target and to dictionaries. Few keys make
chains and swaps of keys frequent. A copy of the open files is what a crash would leave.
"""

from __future__ import annotations

import copy
import itertools
import random
import shutil
from dataclasses import dataclass, field, replace
from decimal import Decimal

import pytest

from tests.unit.warehouse.replica.database import Database, column, table_of
from warehouse.model import UNCHANGED, Change, Kind, Table
from warehouse.replica.collapse import collapse

KEYS = [(str(number), letter) for number in range(4) for letter in "aA"]


@dataclass
class Model:
    """Rows by key, and their values by column id."""

    table: Table
    rows: dict = field(default_factory=dict)

    def random_changes(self, generator: random.Random) -> list[Change]:
        return [self._random_change(generator) for _ in range(generator.randrange(1, 12))]

    def _random_change(self, generator: random.Random) -> Change:
        old_key = generator.choice([None, generator.choice(KEYS), generator.choice(KEYS)])
        old = self.rows.pop(old_key, None)
        if old_key and generator.random() < 0.2:
            return Change(self.table.id, old_key, None)
        key = old_key if old_key and generator.random() < 0.4 else generator.choice(KEYS)
        sent = {1: key[0], 2: key[1]}
        for each in self.table.columns:
            keeps = old is not None and generator.random() < 0.5
            sent.setdefault(each.id, UNCHANGED if keeps else random_value(generator, each))
        self.rows[key] = {i: old.get(i) if v is UNCHANGED else v for i, v in sent.items()}
        return Change(self.table.id, old_key, [sent[each.id] for each in self.table.columns])

    def expected(self) -> list[tuple]:
        return [
            tuple(as_python(each, self.rows[key].get(each.id)) for each in self.table.columns)
            for key in sorted(self.rows)
        ]


def random_value(generator, of):
    if generator.random() < 0.1:
        return None
    number = f"{generator.uniform(-99, 99):.{int(generator.expovariate(0.7))}f}"
    return f"{{{number}}}" if of.is_array else number


def as_python(of, text):
    if text is None or of.kind is Kind.TEXT:
        return text
    return [Decimal(text[1:-1])] if of.is_array else Decimal(text)


def random_column(generator, number):
    kind, is_array = generator.choice([(Kind.TEXT, False), *[(Kind.DECIMAL, b) for b in (0, 0, 1)]])
    return column(number, f"v{number}", kind, is_array=bool(is_array))


def new_model(name, generator) -> Model:
    keys = (column(1, "k1", Kind.INTEGER), column(2, "k2"))
    return Model(table_of(name, *keys, column(3, "v3"), random_column(generator, 4), key=(0, 1)))


def with_random_columns(generator, table, number) -> Table:
    """One is added, some are dropped, and the others change their places and swap their names."""
    values = [each for each in table.columns if each.id > 2 and generator.random() < 0.7]
    values.append(random_column(generator, number))
    names = generator.sample([each.name for each in values], len(values))
    columns = [replace(each, name=name) for each, name in zip(values, names, strict=True)]
    columns += [each for each in table.columns if each.id <= 2]
    generator.shuffle(columns)
    ids = [each.id for each in columns]
    return replace(table, columns=tuple(columns), key=(ids.index(1), ids.index(2)))


def random_step(generator, transaction, models, numbers) -> None:
    def alter(model, after):
        assert transaction.alter(model.table, after)
        model.table = after

    model = generator.choice(models)
    match generator.choices(["apply", "columns", "swap", "truncate"], [12, 3, 1, 1])[0]:
        case "apply":
            transaction.apply(model.table, model.random_changes(generator))
        case "columns":
            alter(model, with_random_columns(generator, model.table, next(numbers)))
        case "swap":
            for each, other in zip(models, [each.table for each in models[::-1]], strict=True):
                alter(each, replace(each.table, schema=other.schema, name=other.name))
        case "truncate":
            transaction.truncate(model.table)
            model.rows.clear()


def check(database, models) -> None:
    for model in models:
        found = database.sql(f"FROM {model.table.schema}.{model.table.name} ORDER BY k1, k2")
        assert found == model.expected()
        names = [name for name, *_ in database.instance.description]
        assert names == [each.name for each in model.table.columns]


@pytest.mark.parametrize(
    ("seed", "transactions"),
    [(0, 8), *[pytest.param(seed, 40, marks=pytest.mark.long) for seed in range(1, 11)]],
)
def test_views_equal_the_model(tmp_path, seed, transactions):
    generator, numbers = random.Random(seed), itertools.count(5)
    models = [new_model(name, generator) for name in "ab"]
    models[1].table = replace(models[1].table, schema="other")
    (tmp_path / "open").mkdir()
    with Database(tmp_path / "open" / "stream.duckdb") as database:
        for model in models:
            database.copy(model.table)
        for number in range(1, transactions + 1):
            changed = copy.deepcopy(models)
            with database.target.begin() as transaction:
                for _ in range(generator.randrange(1, 7)):
                    random_step(generator, transaction, changed, numbers)
                if generator.random() < 0.85:
                    transaction.commit({})
                    models = changed
            check(database, models)
            if number % 4 == 0:
                crashed = shutil.copytree(tmp_path / "open", tmp_path / str(number))
                with Database(crashed / "stream.duckdb") as recovered:
                    check(recovered, models)
                    assert recovered.hidden_tables() == len(models)
            if generator.random() < 0.1:
                database.sql("CHECKPOINT")


def test_a_collapsed_batch_equals_its_changes_in_order():
    generator = random.Random(0)
    model = new_model("t", generator)
    for _ in range(2000):
        rows = {key: list(row.values()) for key, row in model.rows.items()}
        before = dict(rows)
        net = collapse(model.table, model.random_changes(generator))
        for key, row in net.rows.items():
            rows.pop(key, None)
            if row is not None:
                assert (UNCHANGED in row) == (key in net.origins)
                origin = before[net.origins[key]] if key in net.origins else row
                rows[key] = [o if n is UNCHANGED else n for o, n in zip(origin, row, strict=True)]
        assert rows == {key: list(row.values()) for key, row in model.rows.items()}
