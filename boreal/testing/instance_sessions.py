"""Sessions on a cluster's instances, through which a rehearsal collects its evidence."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import urlsplit

import psycopg
import pymysql

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from boreal.engines.session_state import RowsOf
from boreal.local.cluster import ClusterConfig
from boreal.recovery.sampler import Instances
from boreal.system.environment import own_conninfo

_TIMEOUT_S: Final = 5


def instances_of(config: ClusterConfig) -> Instances:
    """Describe how a sampler queries the cluster's instances."""
    return Instances(
        engine=config.engine,
        dsns=lambda: {name: config.instance_dsn(name) for name in config.instance_names},
        connect=_on_mysql if config.engine == MYSQL else _on_postgres,
        errors=(psycopg.Error, pymysql.Error),
    )


@contextmanager
def _on_postgres(dsn: str) -> Iterator[RowsOf]:
    with psycopg.connect(own_conninfo(dsn, connect_timeout=_TIMEOUT_S), autocommit=True) as session:
        yield lambda query: session.execute(query.encode())


@contextmanager
def _on_mysql(dsn: str) -> Iterator[RowsOf]:
    url = urlsplit(dsn)
    with (
        MysqlConnection(
            host=url.hostname,
            port=url.port or 0,
            user=url.username,
            password=url.password or "",
            connect_timeout=_TIMEOUT_S,
            read_timeout=_TIMEOUT_S,
            autocommit=True,
        ) as session,
        session.cursor() as cursor,
    ):

        def rows_of(query: str) -> tuple[tuple[Any, ...], ...]:
            cursor.execute(query)
            return cursor.fetchall()

        yield rows_of
