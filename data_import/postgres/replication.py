"""The objects of logical replication: publications and a slot on the source, a subscription here.

All their names begin with `boreal_import_` and the import's token, so that an abort finds them
whenever the import was interrupted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from psycopg import errors
from psycopg.conninfo import make_conninfo

from boreal.concurrency.waiting import wait_until
from boreal.engines.postgres.relations import RELATIONS
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, EngineError, NotNow, Unreachable
from data_import.postgres.server import Server, Session, explained, run, run_secret, value
from data_import.postgres.tables import Published, Table

# ruff: noqa: S608 - a token has only hexadecimal digits

_PUBLISH = {
    Published.ALL: "insert, update, delete, truncate",
    Published.INSERTS: "insert, truncate",
    Published.TRUNCATES: "truncate",  # or truncating a table that it references would fail here
}
_DROP_S = 30.0
_SUSPENDED = f"""
with r as ({RELATIONS})
select format('alter table only %s no force row level security', name),
  format('alter table only %s force row level security', name)
from r where relforcerowsecurity
union all
select format('alter table only %s enable trigger %I', name, tgname),
  format('alter table only %s enable %s trigger %I', name,
    case tgenabled when 'A' then 'always' else 'replica' end, tgname)
from r join pg_trigger on tgrelid = r.oid where relkind = 'r' and tgenabled in ('A', 'R')
"""
_NOT_VALID = f"""
with recursive ancestors (child, parent) as (
  select inhrelid, inhparent from pg_inherits
  union select child, inhparent from ancestors join pg_inherits on inhrelid = parent
), owners (oid, kind, name) as (
  select oid, 'table', name from ({RELATIONS}) r where relkind in ('r', 'p') and condition is null
  union all
  select oid, 'domain', oid::regtype::text from pg_type t where typtype = 'd' and not exists (
    select from pg_depend where classid = t.tableoid and objid = t.oid and deptype = 'e')
)
select format('alter %s %s drop constraint if exists %I', kind, name, conname),
  format('alter %s %s add constraint %I %s; comment on constraint %3$I on %5$s %2$s is %6$L',
    kind, name, conname, pg_get_constraintdef(c.oid), nullif(kind, 'table'),
    obj_description(c.oid, 'pg_constraint'))
from pg_constraint c join owners o on o.oid = case kind when 'table' then conrelid else contypid end
where contype = 'c' and not convalidated and conislocal
order by (select count(*) from ancestors where child = conrelid)
"""
"""A query for the statements that drop and restore each NOT VALID check.

Parents come first, because a constraint cannot be dropped while it is inherited.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Suspended:
    """The statements that suspend some triggers, checks and row security until the cut-over, and
    those that resume them.

    Forced row security stops the subscription. Triggers that fire on a replica would repeat
    changes that the source has made already. An old row may violate a NOT VALID check, and could
    not be copied again, or updated if the check is a domain's.
    """

    suspend: tuple[str, ...]
    resume: tuple[str, ...]


def read_suspended(source: Session) -> Suspended:
    """Read from the source's catalogs what must be suspended in the new cluster until the
    cut-over.
    """
    rows = [*run(source, _SUSPENDED), *run(source, _NOT_VALID)]
    return Suspended(suspend=tuple(row[0] for row in rows), resume=tuple(row[1] for row in rows))


@dataclass(frozen=True, slots=True)
class Replication:
    """The publications, replication slot and subscription of one import."""

    token: str

    @property
    def name(self) -> str:
        """The name of both the import's replication slot and its subscription."""
        return f"boreal_import_{self.token}"

    @property
    def publications(self) -> str:
        """The publications' names, separated by commas."""
        return ", ".join(f"{self.name}_{kind}" for kind in _PUBLISH)

    @property
    def _slot(self) -> str:
        return f"pg_replication_slots where slot_name = '{self.name}'"

    # --- on the source ---

    def publish(self, source: Session, tables: Sequence[Table]) -> None:
        """Create the import's publications of `tables` on the source. Their locks block neither
        reads nor writes.
        """
        with explained("cannot create the publications"), source.transaction():
            run(source, "set local lock_timeout = '30s'")
            for kind, actions in _PUBLISH.items():
                names = ", ".join(f"only {each.name}" for each in tables if each.published is kind)
                run(
                    source,
                    f"create publication {self.name}_{kind} {f'for table {names}' if names else ''}"
                    f" with (publish = '{actions}')",
                )

    @contextmanager
    def new_slot(self, server: Server) -> Iterator[str]:
        """Create the import's logical replication slot, and yield the name of the snapshot after
        which its changes begin.

        The snapshot is valid only within the block.
        """
        with (
            explained("cannot create the replication slot"),
            server.connect(replication="database") as sender,
        ):
            run(sender, "set statement_timeout = 0; set lock_timeout = 0")
            run(sender, "set idle_in_transaction_session_timeout = 0")
            command = f"CREATE_REPLICATION_SLOT {self.name} LOGICAL pgoutput EXPORT_SNAPSHOT"
            ((_, _, snapshot, _),) = run(sender, command)
            yield snapshot

    def lag_bytes(self, source: Session, lsn: str | None = None) -> int:
        """Return how much WAL before `lsn`, by default the end, is not yet applied and durable.

        Raises BadUsage if the slot was dropped or invalidated.
        """
        end = literal(lsn) if lsn else "pg_current_wal_lsn()"
        lag = value(
            source,
            f"select pg_wal_lsn_diff({end}, confirmed_flush_lsn) from {self._slot}"
            " and wal_status <> 'lost'",
        )
        if lag is None:
            raise BadUsage(
                f"the slot {self.name} on the source was dropped or invalidated, so changes are "
                "missing; use --abort and import again"
            )
        return max(0, int(lag))

    def sender(self, source: Session) -> int | None:
        """The pid of the WAL sender that serves the subscription, if that is connected."""
        pid: int | None = value(source, f"select active_pid from {self._slot}")
        return pid

    def remove(self, source: Session) -> None:
        """Drop the import's replication slot and publications on the source, if they exist."""
        self.drop_slot(source)
        run(source, f"set lock_timeout = '{_DROP_S:.0f}s'")
        run(source, f"drop publication if exists {self.publications}")

    def drop_slot(self, source: Session) -> None:
        """Drop the import's replication slot if it exists, and disconnect whatever uses it."""

        def is_dropped() -> bool:
            try:
                run(source, f"select pg_drop_replication_slot(slot_name) from {self._slot}")
            except errors.ObjectInUse:
                run(source, f"select pg_terminate_backend(active_pid) from {self._slot}")
                return False
            return True

        wait_until(
            is_dropped,
            timeout_s=_DROP_S,
            otherwise=lambda: NotNow(f"the slot {self.name} on the source is still in use"),
        )

    def removal_hint(self) -> str:
        """Return instructions with which a user can drop the slot and the publications by hand."""
        return f"{self.slot_hint()}\n  DROP PUBLICATION IF EXISTS {self.publications};"

    def slot_hint(self) -> str:
        """Return instructions with which a user can drop the slot by hand."""
        return (
            "The source keeps its WAL until you run this there:\n"
            f"  SELECT pg_drop_replication_slot('{self.name}');"
        )

    # --- on the new cluster ---

    def subscribe(self, target: Session, conninfo: str, *, enabled: bool = True) -> None:
        """Create the subscription for the existing slot. It connects to the source.

        If each commit waited for storage, it could not keep up with a source that has many clients.
        The source still hears only of durable changes (shim/decoding.h in the compute node). That
        holds for flushed commits, hence `local`: with `off`, a restarted apply worker could confirm
        one that its predecessor had not flushed.

        The compute node completes a TRUNCATE (extension/remote_apply.c) only without `streaming`.
        """
        try:
            with explained("the new cluster cannot subscribe to the source"):
                run_secret(
                    target,
                    f"create subscription {self.name} connection {literal(conninfo)}"
                    f" publication {self.publications}"
                    f" with (create_slot = false, copy_data = false, enabled = {enabled},"
                    " streaming = off, synchronous_commit = local)",
                )
        except Unreachable as error:
            if target.broken:
                raise
            raise EngineError(
                f"{error.message}. --from must name an address that the instances can reach"
            ) from None

    def unsubscribe(self, target: Session) -> None:
        """Drop the new cluster's subscription, and keep the source's replication slot. It can be
        called in a transaction.
        """
        run(target, f"alter subscription {self.name} disable")
        run(target, f"alter subscription {self.name} set (slot_name = none)")
        run(target, f"drop subscription {self.name}")

    def is_enabled(self, target: Session) -> bool | None:
        """Whether the subscription is enabled; None if it does not exist."""
        query = f"select subenabled from pg_subscription where subname = '{self.name}'"
        enabled: bool | None = value(target, query)
        return enabled

    def applied_lsn(self, target: Session) -> str:
        """The source's LSN of the last transaction that the subscription has applied."""
        return str(
            value(
                target,
                "select remote_lsn from pg_show_replication_origin_status() join pg_subscription s"
                f" on external_id = 'pg_' || s.oid where subname = '{self.name}'",
            )
        )


def flushed_lsn(source: Session) -> str:
    """The end of the source's WAL. The commit of this query makes the source flush beyond it."""
    return str(value(source, "select pg_current_wal_insert_lsn()::text, txid_current()"))


def subscription_conninfo(server: Server, source: Session) -> str:
    """Return the connection string with which the new cluster's subscription reaches the source."""
    # Amounts of money travel as text, which the new cluster reads in the C locale.
    options = f"{server.parameters.get('options', '')} -c lc_monetary=C".strip()
    return make_conninfo("", **{**login_of(server, source), "options": options})


def login_of(server: Server, source: Session) -> dict[str, str]:
    """Return libpq parameters that log in as the session `source` did, including its password."""
    found = {
        "user": source.info.user,
        "port": str(source.info.port),
        "password": source.info.password,
    }
    # These may come from variables or a service, which the fleet's processes do not inherit.
    used = source.info.get_parameters()
    found |= {name: used[name] for name in ("sslmode", "sslrootcert") if name in used}
    return {**server.parameters, **found}
