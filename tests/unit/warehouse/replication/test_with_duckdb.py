"""Goal: replication and the DuckDB target agree on their contract.

Method: random DML and DDL in memory reach a namespace's file, which is opened anew now and then.
After every commit its views are compared with the source's tables at the stored position.
"""

from __future__ import annotations

from contextlib import closing, contextmanager

from tests.unit.warehouse.replication.model_target import ModelTarget
from tests.unit.warehouse.replication.test_stream import Rig
from warehouse.model import TableState
from warehouse.query.limits import Limits
from warehouse.query.namespaces import Namespaces
from warehouse.replication import stored

ID = "0a1b2c3d-0000-4000-8000-000000000001"


class CheckedDuckDb(ModelTarget):
    """`visible` is what a query saw after the last commit."""

    def __init__(self, source, namespaces):
        super().__init__(source)
        self._namespaces, self._real, self._seen = namespaces, None, {}

    def open(self):
        self._real = self._namespaces.target(ID, ID, "shop", "shop")
        return self

    def state(self):
        return self._real.state()

    def load(self, table):
        return self._real.load(table)

    def visible(self):
        return self._seen

    @contextmanager
    def begin(self):
        with self._real.begin() as transaction:
            yield transaction
        progress, entries = stored.decode(self.state())
        synced = [each.table for each in entries.values() if each.state is TableState.SYNCED]
        self._seen = {each.id: (each, self._rows(each)) for each in synced}
        there = self.source.tables_at(progress.position) if progress.position else {}
        self.expect(self._seen == {each.id: there[each.id] for each in synced}, self._seen)

    def _rows(self, table):
        columns = ", ".join(f"{each.name}::text" for each in table.columns)
        with self._real.connection() as connection:
            rows = connection.execute(f"select {columns} from public.{table.name}").fetchall()
        self.expect(len(rows) == len({row[0] for row in rows}), f"a key twice in {rows}")
        return {row[0]: row for row in rows}


async def test_random_transactions(tmp_path):
    rig = Rig(tmp_path, seed=1)
    for _ in range(2):
        with closing(Namespaces(tmp_path / "namespaces", Limits())) as namespaces:
            rig.target = CheckedDuckDb(rig.source, namespaces)
            async with rig.running():
                rig.source.repair()
                await rig.equal()
                for _ in range(8):
                    for _ in range(5):
                        rig.source.random_transaction()
                    await rig.until(lambda: rig.status.applied_offset == rig.source.head.offset)
                rig.source.repair()
                await rig.equal()
