"""The versions workload: reads that expose a stale page, or one from the future, on any instance.

A group is four rows on different pages of a large table. A write raises the version of all four in
one transaction. A read sums the versions of a range of groups by a forced plan, and records how far
the instance had replayed before it began.

MVCC hides most of a page from the future, but not a row's `xmax`. Replay advances the next
transaction id before it applies a record, so no correct page has an `xmax` at or beyond that id.

A second table is filled, emptied and truncated by vacuum in turns. Its amounts always sum to zero.

With `all-indexes`, most reads go through `lab.workloads.indexes`, and bursts of rows split them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import chain
from random import Random
from types import MappingProxyType
from typing import LiteralString

from boreal.engines import POSTGRES
from boreal.engines.postgres.wal_positions import FLUSH_LSN, REPLAY_LSN
from lab.results.history import Outcome
from lab.sessions import Session, SqlError
from lab.workloads.indexes import HASH_STRIDE, INDEXES, SEARCH_SETTINGS
from lab.workloads.scan import EVERY_INSTANCE_OPTION
from lab.workloads.workload import Step, TransactionError, Workload

_ALL_INDEXES = "all-indexes"
_MEMBERS = 4
_GROUPS_PER_MB = 500
_PADDING = 360
_RANGE_GROUPS = 100
_TAIL_ROWS = 1000
_MAX_BURST_ROWS = 500
"""The limit on the rows of one burst of inserts: more than fit into a hash or B-tree index page."""
_GROWTH_ROWS = 50
_SLOW_S = 30.0
"""The extra time for statements that read a whole table."""

_CHANGE_SHARE = 0.8
"""The fraction of the operations on a writer that write or vacuum. The others read."""
_CHANGES = {"hot": 40, "indexed": 35, "moved": 15, "refill": 9, "vacuum": 1}
_READS = {"point": 60, "index": 10, "bitmap": 8, "index-only": 15, "tail": 6.5, "table": 0.5}
_INDEX_CHANGES = _CHANGES | {"refill": 1, "burst": 2}
_INDEX_READS = _READS | dict.fromkeys(INDEXES, 30) | {"point": 10, "brin": 5}
"""The weight of each kind of read with `all-indexes`.

BRIN's is low: a scan reads its whole index, which needs time to be evicted again.
"""
_WRITES: dict[str, LiteralString] = {
    "hot": "update {0} set version = version + 1 where grp = %s returning version",
    "indexed": """
        update {0} set version = version + 1, indexed = version + 1 where grp = %s
        returning version""",
    "moved": """
        with old as (delete from {0} where grp = %s returning *)
        insert into {0} select grp, member, version + 1, version + 1, padding from old
        returning version""",
}
_SCAN_TYPES = ("seqscan", "indexscan", "bitmapscan")
_PLANS = {"bitmap": "bitmapscan", "table": "seqscan"} | {
    name: index.scan_type for name, index in INDEXES.items()
}
"""The scan type that each kind of read forces. The default is `indexscan`."""
_SUM = """
    select /* {plan} */ count(*) filter (where members = {members} and low = high),
        coalesce(sum(low), 0), coalesce(max(xid), 0)
    from (
        select count(*) as members, min({column}) as low, max({column}) as high, {xid} as xid
        from {rows} group by grp
    ) groups"""
_REPLAYED = f"select case when pg_is_in_recovery() then {REPLAY_LSN} - '0/0' end::bigint"

_SKIPPED = """
    select pg_postmaster_start_time()::text,
        coalesce(current_setting('boreal.skipped_records', true)::bigint, 0)"""


class Versions(Workload):
    """A workload that raises and sums row versions, to expose stale pages and future ones.

    Steps, where a column is `version`, or `indexed`, which a HOT update does not change:

    - ("raise", group, columns, version or None if its rows disagreed, an LSN after the commit)
    - ("sum", plan, column, first group, groups, those that were whole, their sum, the replay LSN
      before or None on a writer, an xmax from the future or None)
    - ("skipped", the server's start time, the WAL records that it has skipped), after each "sum"
    - ("searched", plan, whether the executor scanned that index), for a "sum" by one of `INDEXES`
    - ("tail", sum), ("refill", rows added), ("vacuum", bytes truncated), ("burst", group)
    """

    OPTIONS = MappingProxyType({"megabytes": 1, EVERY_INSTANCE_OPTION: False, _ALL_INDEXES: False})
    SUFFIX_BYTES = len("_tail")

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        super().__init__(name=name, options=options, seed=seed)
        self._groups: int = self.options["megabytes"] * _GROUPS_PER_MB
        self._indexes = dict(INDEXES) if self.options[_ALL_INDEXES] else {}
        self._recent = deque([0], maxlen=8)
        """The groups of rows that were written last.

        Reads prefer them, to race with their replay.
        """

    def unsupported(self, engine: str) -> str:
        """Return why the workload cannot run on this engine; empty for PostgreSQL."""
        return "" if engine == POSTGRES else "it needs PostgreSQL; use the kind `scan`"

    def drop(self, session: Session) -> None:
        """Drop the workload's table of row versions, and the one that vacuum truncates."""
        super().drop(session)
        session.run(f"drop table if exists {self._tail(session)}")

    def transaction(self, session: Session, client: int, random: Random) -> tuple[Step, ...]:
        """Run one read or, on a writer, more often one change. Raises TransactionError."""
        change, read = self._plan(client, random)
        step = read
        try:
            if random.random() < _CHANGE_SHARE and session.is_writer():
                step = change
            if step is change or step[0] == "tail":
                return (self._do(session, step),)
            return (*self._read(session, *step), ("skipped", *session.run(_SKIPPED)[0]))
        except SqlError as error:
            outcome = Outcome.FAILED if step is read else Outcome.UNKNOWN
            raise TransactionError(outcome, (step,), error) from error

    def _create(self, session: Session) -> None:
        self._run(
            session,
            "create table {} (grp int, member int, version int, indexed int, padding text)"
            " with (fillfactor = 80)",
        )
        if self._indexes:
            session.run("create extension if not exists vector")
        self._create_indexes(session, before_load=True)
        self._run(
            session,
            "insert into {} select grp, member, 0, 0, repeat('x', %s)"
            " from generate_series(1, %s::int) member, generate_series(0, %s::int) grp"
            " order by member, grp",
            *(_PADDING, _MEMBERS, self._groups - 1),
        )
        self._run(session, "create index on {} (grp, indexed)")
        self._create_indexes(session, before_load=False)
        self._run(session, "vacuum analyze {}")
        tail = self._tail(session)
        session.run(f"create table {tail} (id int, amount int, padding text) with (fillfactor=50)")
        session.run(f"insert into {tail} values (0, 0, '')")  # noqa: S608

    def _create_indexes(self, session: Session, *, before_load: bool) -> None:
        table = session.quote(self._table)
        for plan, index in self._indexes.items():
            if index.before_load == before_load:
                name = self._index_name(session, plan)
                session.run(f"create index {name} on {table} using {index.definition}")

    def _index_name(self, session: Session, plan: str) -> str:
        return session.quote(f"{self._table}_ix{list(INDEXES).index(plan)}")

    def _plan(self, _client: int, random: Random) -> Sequence[Step]:
        """Choose a random write and a random read, of which `transaction` runs one."""
        mix = (_INDEX_CHANGES, _INDEX_READS) if self._indexes else (_CHANGES, _READS)
        change, read = (
            random.choices(tuple(weights), tuple(weights.values()))[0] for weights in mix
        )
        group = random.randrange(self._groups)
        near = random.choice((group, self._recent[int(random.random() * len(self._recent))]))
        return (change, group), (read, near)

    def _do(self, session: Session, step: Step) -> Step:
        match step:
            case ("refill", group):
                return self._refill(session, amount=group % 1000 + 1)
            case ("vacuum", group):
                session.deadline_s += _SLOW_S
                freeze = "freeze" if group % 2 else "freeze false"
                table = session.quote(self._table)
                session.run(f"vacuum (skip_locked, index_cleanup on, {freeze}) {table}")
                return "vacuum", 0
            case ("tail", _):
                ((total,),) = session.run(f"select sum(amount) from {self._tail(session)}")  # noqa: S608
                return "tail", total
            case ("burst", group):
                return self._burst(session, group - group % HASH_STRIDE)
        return self._raise(session, *step)

    def _read(self, session: Session, plan: str, group: int) -> Sequence[Step]:
        groups = {"point": 1, "table": self._groups}.get(plan, _RANGE_GROUPS)
        if index := INDEXES.get(plan):
            group, groups = group - group % index.stride, index.groups
        return self._sum(session, plan, min(group, self._groups - groups), groups)

    def _burst(self, session: Session, group: int) -> Step:
        """Insert and roll back many rows with one `grp` value, to split index pages and leave dead
        rows.
        """
        self._recent.append(group)
        session.deadline_s += _SLOW_S
        insert: LiteralString = (
            "insert into {} select %s, n, n, n from generate_series(1, %s::int) n"
        )
        session.begin("read committed")
        self._run(session, insert, group, group % _MAX_BURST_ROWS)
        session.rollback()
        # A hash index splits only while it grows. No read covers these rows.
        self._run(session, insert, self._groups * HASH_STRIDE + group, _GROWTH_ROWS)
        return "burst", group

    def _raise(self, session: Session, how: str, group: int) -> Step:
        self._recent.append(group)
        session.begin("read committed")
        # Without it, an update would miss the rows that a concurrent transaction moves.
        session.run("select pg_advisory_xact_lock(%s)", group)
        found = [version for (version,) in self._run(session, _WRITES[how], group)]
        session.commit()
        ((lsn,),) = session.run(f"select ({FLUSH_LSN} - '0/0')::bigint")
        columns = ["version"] if how == "hot" else ["version", "indexed"]
        whole = len(found) == _MEMBERS and len(set(found)) == 1
        return "raise", group, columns, found[0] if whole else None, lsn

    def _sum(self, session: Session, plan: str, first: int, groups: int) -> Sequence[Step]:
        if groups == self._groups:
            session.deadline_s += _SLOW_S
        column, xid = (
            ("indexed", "0") if plan == "index-only" else ("version", "max(xmax::text::bigint)")
        )
        table, last = session.quote(self._table), first + groups - 1
        rows = f"{table} where grp between {first} and {last}"
        others = (each for each in _SCAN_TYPES if each != _PLANS.get(plan, "indexscan"))
        settings = "".join(f"; set local enable_{each} = off" for each in others)
        if index := INDEXES.get(plan):
            # OFFSET keeps the planner from scanning the B-tree for its order.
            search = index.search.format(first=first, last=last)
            rows = f"(select xmax, grp, version from {table} {search} offset 0) found"  # noqa: S608
            settings += f"; {SEARCH_SETTINGS}"
        statement = _SUM.format(plan=plan, members=_MEMBERS, column=column, xid=xid, rows=rows)
        ((replayed,),) = session.run(_REPLAYED)
        session.run(f"begin read only; set local jit = off{settings}")
        scans = self._scans(session, plan) if index else 0
        ((whole, total, newest),) = session.run(statement)
        searched = [("searched", plan, self._scans(session, plan) > scans)] if index else []
        ((age,),) = session.run(f"select age('{newest}'::xid); commit")
        future = newest if age <= 0 else None
        return ("sum", plan, column, first, groups, whole, int(total), replayed, future), *searched

    def _scans(self, session: Session, plan: str) -> int:
        """Return how often this session has scanned the index that the read `plan` uses.

        PostgreSQL resets that count only between transactions.
        """
        count = "select pg_stat_get_xact_numscans(%s::text::regclass)"
        return int(session.run(count, self._index_name(session, plan))[0][0])

    def _refill(self, session: Session, amount: int) -> Step:
        """Fill, empty or vacuum the table that tests truncation, whichever is next in that cycle.

        It is vacuumed until it has been truncated.
        """
        tail = self._tail(session)
        session.begin("read committed")
        ((balance,),) = session.run(f"select amount from {tail} where id = 0 for update")  # noqa: S608
        size_bytes = self._tail_bytes(session)
        if not balance and size_bytes > _TAIL_ROWS * _PADDING:
            session.commit()
            session.run(f"vacuum (skip_locked) {tail}")
            return "vacuum", max(0, size_bytes - self._tail_bytes(session))
        rows = 0 if balance else _TAIL_ROWS
        session.run(
            f"update {tail} set amount = {-rows * amount} where id = 0;"  # noqa: S608
            f"delete from {tail} where id > 0;"
            f"insert into {tail} select id, {amount}, repeat('x', {_PADDING})"
            f" from generate_series(1, {rows}) id; commit"
        )
        return "refill", rows

    def _tail(self, session: Session) -> str:
        return session.quote(f"{self._table}_tail")

    def _tail_bytes(self, session: Session) -> int:
        return int(session.run("select pg_relation_size(%s::text)", self._tail(session))[0][0])

    def _state(self, session: Session) -> Sequence[Step]:
        plans = ("index-only", "index", "table")
        sums = [self._sum(session, plan, 0, self._groups) for plan in plans]
        sums += [self._read(session, plan, self._recent[-1]) for plan in self._indexes]
        return [*chain.from_iterable(sums), self._do(session, ("tail", None))]
