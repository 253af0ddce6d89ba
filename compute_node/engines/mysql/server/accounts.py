"""The accounts, role and procedures of a new volume.

The master user has the privileges of Aurora's `rds_superuser_role`. Three things keep it from what
durability and the agent depend on: it lacks SUPER, FILE and the privileges to set variables; a
partial revoke makes the schemas `mysql` and `sys` read-only for it and for whoever it grants to;
and Boreal's accounts have SYSTEM_USER, so it cannot alter, drop, kill or impersonate them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines.mysql.privileges import (
    MASTER_PRIVILEGES,
    MASTER_ROLE,
    RDS_ADMIN,
    SCHEMA_CHANGES,
)
from boreal.model.aurora_versions import is_version_3
from compute_node.config import ADMIN, MASTER
from compute_node.engines.mysql.server import rds_configuration, rds_objects

DATABASE: Final = "boreal"
REPLICATION: Final = "boreal_replication"
"""The account of readers and integrations. It is locked until a writer gives it a password."""

OPTIONS: Final[Mapping[str, str]] = {
    "partial_revokes": "ON",
    # Otherwise creating a trigger or a function needs SUPER. It is safe with a row-based binlog.
    "log_bin_trust_function_creators": "ON",
    "mysql_native_password": "ON",
}
"""Server options that the accounts depend on, at `--initialize` and at every start."""

_ADMIN: Final = f"'{ADMIN}'@'localhost'"
_NO_LIMITS: Final = "WITH MAX_USER_CONNECTIONS 1000 PASSWORD EXPIRE NEVER"
"""The clause that exempts an internal account from users' connection and password limits."""
_SCHEMA_CHANGES: Final = ", ".join(SCHEMA_CHANGES)


def bootstrap_sql() -> list[str]:
    """The statements for `--initialize --init-file`: one line each, without a semicolon."""
    statements = [
        *_internal_accounts(),
        f"CREATE ROLE {MASTER_ROLE}",
        f"GRANT {', '.join(MASTER_PRIVILEGES)} ON *.* TO {MASTER_ROLE} WITH GRANT OPTION",
        f"REVOKE {_SCHEMA_CHANGES} ON mysql.* FROM {MASTER_ROLE}",
        f"REVOKE {_SCHEMA_CHANGES} ON sys.* FROM {MASTER_ROLE}",
        f"CREATE DATABASE {DATABASE} CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci",
        _kill_procedure("rds_kill", "CONNECTION"),
        _kill_procedure("rds_kill_query", "QUERY"),
        *rds_configuration.BOOTSTRAP_SQL,
        *rds_objects.STATEMENTS,
    ]
    return [
        "SET NAMES utf8mb4",
        *(" ".join(each.split()) for each in statements),
        f"CREATE USER {MASTER} ACCOUNT LOCK",
        f"GRANT {MASTER_ROLE} TO {MASTER} WITH ADMIN OPTION",
        f"SET DEFAULT ROLE {MASTER_ROLE} TO {MASTER}",
        "DROP USER root@localhost",
        # That leaves two of its privileges, which a later account of this name would get.
        "DELETE FROM mysql.global_grants WHERE user = 'root'",
    ]


def password_sql(master_password: str, aurora_version: str) -> list[str]:
    """The statements that let the master user log in, after those of `bootstrap_sql`."""
    plugin = "mysql_native_password" if is_version_3(aurora_version) else "caching_sha2_password"
    identified = f"IDENTIFIED WITH {plugin} BY {_literal(master_password)}"
    return ["SET NAMES utf8mb4", f"ALTER USER {MASTER} {identified} ACCOUNT UNLOCK"]


def _internal_accounts() -> list[str]:
    return [
        f"CREATE USER {_ADMIN} {_NO_LIMITS}",
        f"GRANT ALL ON *.* TO {_ADMIN} WITH GRANT OPTION",
        f"""CREATE USER {REPLICATION} {_NO_LIMITS} ACCOUNT LOCK
            PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY""",
        f"GRANT REPLICATION SLAVE, SYSTEM_USER, CONNECTION_ADMIN ON *.* TO {REPLICATION}",
        # Nobody logs in as it, and SYSTEM_USER keeps users from naming it as a definer or role.
        f"CREATE USER {RDS_ADMIN}@localhost ACCOUNT LOCK",
        f"GRANT ALL ON *.* TO {RDS_ADMIN}@localhost WITH GRANT OPTION",
        # `--initialize` loads no plugins, so CREATE USER cannot name this one.
        f"UPDATE mysql.user SET plugin = 'boreal_agent' WHERE user = '{ADMIN}'",  # noqa: S608
    ]


def _kill_procedure(name: str, what: str) -> str:
    """Return the SQL that creates `mysql.rds_kill` or `rds_kill_query`, as release 1.1 did.

    `rds_objects` later changes whose privileges the procedure uses.
    """
    return f"""CREATE DEFINER = {_ADMIN} PROCEDURE mysql.{name}(thread BIGINT UNSIGNED)
        SQL SECURITY INVOKER KILL {what} thread"""


def _literal(text: str) -> str:
    escapes: dict[str, str | int | None] = {
        "\\": "\\\\",
        "'": "''",
        "\n": "\\n",
        "\r": "\\r",
        "\0": "\\0",
        "\x1a": "\\Z",
    }
    return f"'{text.translate(str.maketrans(escapes))}'"
