"""Replacing the master user's password in a database that has another fleet's or salt's.

An attribute of the admin account, which no user can change, records a `password_id` of
`ClusterIdentity`. A writer that finds another one there sets its cluster's password, and then
records its own. So the next writer does it again after a crash, and on a clone, snapshot or
backtrack of a state before that, but never later.
"""

from __future__ import annotations

import json

from boreal.observability import logs
from compute_node.config import ADMIN, MASTER
from compute_node.engines.mysql.server.password_rules import set_password
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.orders import ClusterIdentity

_RECORDED = """SELECT user_attributes->>'$.metadata.fleet' FROM mysql.user
    WHERE user = %s AND host = 'localhost'"""

_log = logs.Log()


async def adopt(mysqld: Mysqld, cluster: ClusterIdentity, password: str) -> None:
    """Give the master user the cluster's password if the database has another fleet's or salt's.

    `password` is that of the instance's own fleet.
    """
    ((recorded,),) = await mysqld.session.execute(_RECORDED, (ADMIN,))
    if not cluster.fleet or recorded == cluster.password_id:
        return
    with mysqld.own_session() as session:
        if cluster.lacks_password(recorded):
            # In the binlog, for readers that have already started. It gets only the hash.
            await session.execute("ALTER USER IF EXISTS %s DISCARD OLD PASSWORD", (MASTER,))
            await set_password(
                session,
                "ALTER USER IF EXISTS %s IDENTIFIED BY %s ACCOUNT UNLOCK"
                " PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY",
                MASTER,
                cluster.password(password),
            )
            _log.info("the master user has this cluster's password now")
        await session.execute("SET SESSION sql_log_bin = OFF")
        await session.execute(
            "ALTER USER %s@localhost ATTRIBUTE %s",
            (ADMIN, json.dumps({"fleet": cluster.password_id})),
        )
