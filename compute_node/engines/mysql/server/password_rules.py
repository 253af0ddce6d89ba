"""The component validate_password, which users turn on by a setting, as on Aurora."""

from __future__ import annotations

import pymysql

from boreal.engines.mysql import password_hash
from compute_node.engines.mysql.server.session import Session

SWITCH = "aurora_enable_validate_password_component"
_COMPONENT = "file://component_validate_password"


async def load_component(session: Session, *, is_on: bool) -> None:
    """Install or uninstall the component, unless it is so already. Raises pymysql.Error.

    The volume records it, and the binlog does not.
    """
    query = "SELECT 1 FROM mysql.component WHERE component_urn = %s"
    if is_on != bool(await session.execute(query, (_COMPONENT,))):
        await session.execute(f"{'INSTALL' if is_on else 'UNINSTALL'} COMPONENT '{_COMPONENT}'")


async def set_password(session: Session, statement: str, user: str, password: str) -> None:
    """Run an `ALTER USER %s IDENTIFIED BY %s`, also if the password breaks the users' rules."""
    try:
        await session.execute(statement, (user, password))
    except pymysql.DatabaseError as error:
        if error.args[0] != password_hash.REJECTED_BY_RULES:
            raise
        for (plugin,) in await session.execute(password_hash.PLUGIN_OF_ACCOUNT, (user,)):
            change, hashed = password_hash.as_hash(statement, str(plugin), password)
            await session.execute(change, (user, hashed))
