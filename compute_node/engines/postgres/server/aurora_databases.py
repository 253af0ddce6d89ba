"""Aurora's system databases: the closed one, `rdsadmin`, and the owners of the templates.

A writer sets them up before it admits clients, unless it has started with boreal.like_aurora=0.
That covers new volumes, and major upgrades, which make a new template0.
`extension/aurora_access.c` rejects logins to `rdsadmin`.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.postgres.predefined_roles import FIXED_OIDS, RDSADMIN
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server.admin_session import AdminSessions, rows
from compute_node.engines.postgres.server.conversion_sql import BOOTSTRAP

_OWNERS: Final = "select datname::text, datdba from pg_database where datname::text = any (%s)"
_QUOTED_NAMES: Final = "select %s::oid::regrole::text, %s::oid::regrole::text"


async def set_up(server: AdminSessions) -> None:
    """Create the database `rdsadmin` and give the templates Aurora's owners, unless that is done.

    It can safely be interrupted.
    """
    session = await server.session()
    names = [RDSADMIN, DATABASE, "template0", "template1"]
    owners: dict[str, int] = dict(await rows(session, _OWNERS, names))
    if owners["template0"] != BOOTSTRAP:
        return
    # By OID, because an imported role may have taken the name rdsadmin.
    ((rdsadmin, master),) = await rows(
        session, _QUOTED_NAMES, FIXED_OIDS[RDSADMIN], owners[DATABASE]
    )
    if RDSADMIN not in owners:
        # FILE_COPY writes one WAL record, and reads no page from storage.
        options = f"owner {rdsadmin} template template0 strategy file_copy"
        await session.execute(f"create database {RDSADMIN} {options}".encode())
    transaction = []
    if owners.get(RDSADMIN) in {None, FIXED_OIDS[RDSADMIN]}:  # else it is a user's
        transaction.append(f"revoke all on database {RDSADMIN} from public")
    if owners["template1"] == BOOTSTRAP:
        transaction.append(f"alter database template1 owner to {master}")
    transaction.append(f"alter database template0 owner to {rdsadmin}")
    await session.execute("; ".join(transaction).encode())
