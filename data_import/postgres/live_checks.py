"""Checks that a source supports logical replication, and detects changes that it does not carry."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from boreal.engines.postgres.relations import RELATIONS
from boreal.errors import Unreachable
from data_import.postgres import schema
from data_import.postgres.checks import matching, relations
from data_import.postgres.contents import LARGE_OBJECTS, major_version
from data_import.postgres.replication import Replication
from data_import.postgres.server import Server, Session, column, value
from data_import.postgres.tables import read_tables
from data_import.source import Finding, note, refused

# ruff: noqa: S608 - the queries are composed of constants

_REQUIRED = (
    (
        "current_setting('wal_level') = 'logical'",
        (
            "the source's wal_level is not `logical`; set it (on RDS: rds.logical_replication) and "
            "restart the source"
        ),
    ),
    ("not pg_is_in_recovery()", "the source is a standby; name its primary"),
    (
        "count(*) < current_setting('max_replication_slots')::int from pg_replication_slots",
        "the source has no free replication slot; raise max_replication_slots",
    ),
    (
        "has_database_privilege(current_database(), 'create')",
        "the source's user cannot create publications; grant it CREATE on the database",
    ),
    (
        f"({LARGE_OBJECTS}) = 0",
        "logical replication does not carry large objects; import a pg_dump of this database",
    ),
)
_CHECKS = (
    (
        refused("only their owner can publish these tables; grant that role to the source's user"),
        relations("relkind = 'r' and condition is null and not pg_has_role(relowner, 'usage')"),
    ),
    (
        refused("the owner of these tables has revoked its own privileges; grant them again"),
        relations(
            "relkind = 'r' and relacl is not null and not array(select privilege_type"
            " from aclexplode(relacl) where grantee = relowner)"
            " @> '{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}'"
        ),
    ),
    (
        refused("event triggers that are enabled ALWAYS or REPLICA would fire during the import"),
        "select evtname from pg_event_trigger where evtenabled in ('A', 'R')",
    ),
    (
        note(
            "materialized views are compared while writes stall at the cut-over, and refreshed if "
            "they differ"
        ),
        relations("relkind = 'm' and relispopulated"),
    ),
)
_HISTORY = f"""
{{tables}}
union all
select format('%s %s %s', p.oid, p.xmin, m.oid)
from pg_publication p left join pg_publication_rel m on prpubid = p.oid
where starts_with(pubname, '{{name}}')
union all select ({LARGE_OBJECTS})::text order by 1
"""
"""A query whose result reveals schema changes that pg_dump's output does not, such as a table
briefly leaving its publication.
"""
_IDENTITIES = f"""
select format('%s %s', r.oid, part) from ({RELATIONS}) r, lateral (
  select attnum::oid from pg_attribute where attrelid = r.oid and attnum > 0
  union all select oid from pg_constraint where conrelid = r.oid
  union all select oid from pg_attrdef where adrelid = r.oid
) p (part) where relkind = 'r'"""
"""A query for ids that change if a table or a column is created again.

ALTER COLUMN ... TYPE ... USING creates the column's constraints and default again; for a column
that has neither, see `NAME_VERSIONS`.
"""


def check_replication(server: Server, source: Session) -> Iterator[Finding]:
    """Yield the findings on whether the new cluster can follow this database by logical
    replication.
    """
    for condition, remedy in _REQUIRED:
        if not value(source, f"select {condition}"):
            yield refused(remedy)
    yield from matching(source, *_CHECKS)
    try:
        with server.connect(replication="database") as sender:
            if not sender.pgconn.used_password:
                yield refused(
                    "the source does not ask for a password, which a subscription needs unless a "
                    "superuser owns it; use scram-sha-256 for this user in its pg_hba.conf"
                )
    except Unreachable as error:
        yield refused(
            "the source's user needs REPLICATION (on RDS: the role rds_replication) and a free WAL "
            f"sender: {error.message}"
        )
    if compared := [table for table in read_tables(source) if not table.is_exact]:
        yield note(
            "tables that are unlogged, lack a primary key or have generated columns are compared "
            "while writes stall at the cut-over, so it takes longer the larger they are",
            [f"{each.name} ({each.size_bytes / 1e6:.0f} MB)" for each in compared],
        )
    yield note("the source keeps its WAL for the import until --finish or --abort")


def schema_digest(server: Server, source: Session, replication: Replication, *options: str) -> str:
    """Return a hash that changes with the database's schema. `options` are passed to pg_dump."""
    history = column(source, _HISTORY.format(tables=_IDENTITIES, name=replication.name))
    return digest_of((history, schema.digest(server, major_version(source), *options)))


def digest_of(state: object) -> str:
    """Return a hash of a value's `repr`."""
    return hashlib.sha256(repr(state).encode()).hexdigest()[:32]
