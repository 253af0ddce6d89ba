"""What a cluster's instances have counted of their clients' writes."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import urlsplit

import psycopg
import pymysql

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from boreal.engines.write_counters import read_write_counters
from boreal.local.cluster import ClusterConfig
from boreal.system.environment import own_conninfo

Counters = Mapping[str, tuple[int, int]]
"""The commits and the refused writes, by instance."""

_TIMEOUT_S: Final = 5


def read_counters(config: ClusterConfig) -> Counters:
    """The counters of the instances that answer. After a fault, some may not."""
    read = _of_mysql if config.engine == MYSQL else _of_postgres
    found = {}
    for name in config.instance_names:
        with suppress(psycopg.OperationalError, pymysql.OperationalError):
            found[str(name)] = read(config.engine, config.instance_dsn(name))
    return found


def missing_evidence(before: Counters, after: Counters) -> str:
    """Explain why two readings of the counters do not show that all writes between them worked;
    empty if they do. Pure.

    A restart can reset the counters, so a lower count proves neither a commit nor a refusal.
    """
    refusing = [name for name, (_, now) in after.items() if now not in {0, _refusals(before, name)}]
    if refusing:
        return (
            f"{', '.join(refusing)} still refuses writes as read-only, although the check "
            "succeeds. Let the check raise the errors of its writes; see docs/connection-pools.md"
        )
    if not any(after[name][0] > before[name][0] for name in before.keys() & after.keys()):
        return (
            "the cluster committed nothing after the fault, although the check succeeds. The "
            "check must write through `rehearsal.dsn`, commit, and raise an exception if it cannot"
        )
    return ""


def _refusals(counters: Counters, instance: str) -> int:
    return counters[instance][1] if instance in counters else 0


def _of_postgres(engine: str, dsn: str) -> tuple[int, int]:
    with psycopg.connect(own_conninfo(dsn, connect_timeout=_TIMEOUT_S), autocommit=True) as session:
        return read_write_counters(engine, lambda query: session.execute(query.encode()))


def _of_mysql(engine: str, dsn: str) -> tuple[int, int]:
    url = urlsplit(dsn)
    with (
        MysqlConnection(
            host=url.hostname,
            port=url.port or 0,
            user=url.username,
            password=url.password or "",
            connect_timeout=_TIMEOUT_S,
            read_timeout=_TIMEOUT_S,
        ) as session,
        session.cursor() as cursor,
    ):

        def rows_of(query: str) -> tuple[tuple[Any, ...], ...]:
            cursor.execute(query)
            return cursor.fetchall()

        return read_write_counters(engine, rows_of)
