"""The privileges of the master user: those of Aurora's `rds_superuser_role`."""

from __future__ import annotations

from typing import Final


def _listed(text: str) -> tuple[str, ...]:
    return tuple(each.strip() for each in text.split(","))


MASTER_ROLE: Final = "rds_superuser_role"
SCHEMA_CHANGES: Final = _listed("""INSERT, UPDATE, DELETE, CREATE, DROP, REFERENCES, INDEX, ALTER,
    CREATE TEMPORARY TABLES, CREATE VIEW, CREATE ROUTINE, ALTER ROUTINE, EVENT, TRIGGER""")
"""The privileges that change data or schemas. The master user lacks them in `mysql` and `sys`."""
MASTER_PRIVILEGES: Final = SCHEMA_CHANGES + _listed("""SELECT, RELOAD, PROCESS, SHOW DATABASES,
    LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, SHOW VIEW,
    CREATE USER, CREATE ROLE, DROP ROLE, ALLOW_NONEXISTENT_DEFINER, APPLICATION_PASSWORD_ADMIN,
    CONNECTION_ADMIN, FLUSH_OPTIMIZER_COSTS, FLUSH_PRIVILEGES, FLUSH_STATUS, FLUSH_TABLES,
    FLUSH_USER_RESOURCES, ROLE_ADMIN, SET_ANY_DEFINER, SHOW_ROUTINE, XA_RECOVER_ADMIN""")
RDS_ADMIN: Final = "rdsadmin"
"""The account by which AWS manages a cluster. Here it is locked, and nothing runs as it."""
IMPORT_APPLIER: Final = "boreal_import"
"""The account with whose privileges an import's binlog is applied. It cannot log in."""
INTERNAL_ACCOUNTS: Final = frozenset(
    {"boreal_admin", "boreal_replication", "boreal_blue_green", IMPORT_APPLIER}
    | {"mysql.sys", "mysql.session", "mysql.infoschema"}
)
"""The user names of Boreal's and MySQL's own accounts, which have rights that the master lacks."""
