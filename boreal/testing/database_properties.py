"""The properties of a PostgreSQL database that CREATE DATABASE does not take from its template."""

import re
from dataclasses import dataclass
from typing import Final, Self

import psycopg

from boreal.engines.quoting import identifier, literal

_DATABASE: Final = """
    SELECT pg_get_userbyid(datdba), datconnlimit, shobj_description(oid, 'pg_database'),
        datacl IS NOT NULL
    FROM pg_database WHERE datname = %s"""
_GRANTS: Final = """
    SELECT privilege_type, CASE WHEN grantee <> 0 THEN pg_get_userbyid(grantee) END, is_grantable
    FROM pg_database, aclexplode(datacl) WHERE datname = %s"""
_SETTINGS: Final = """
    SELECT CASE WHEN setrole <> 0 THEN pg_get_userbyid(setrole) END, unnest(setconfig)
    FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase WHERE datname = %s"""
_LISTS_OF_NAMES: Final = frozenset(
    {"search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"}
)
"""The settings with GUC_LIST_QUOTE that a database can have. SET takes a literal for one name."""
_NAME: Final = re.compile(r'"((?:[^"]|"")*)"|([^,\s]+)')


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseProperties:
    """A database's owner, connection limit, comment, privileges and settings."""

    owner: str
    connection_limit: int
    comment: str | None
    grants: tuple[tuple[str, str | None, bool], ...] | None
    """Each privilege with its grantee, None for PUBLIC, and its grant option; None if the database
    has the default ones.
    """
    settings: tuple[tuple[str | None, str], ...]
    """Each `name=value` with the role that it is for, None for all."""

    @classmethod
    def read(cls, connection: psycopg.Connection, database: str) -> Self:
        """Read the properties of a database, through a connection to any other."""
        ((owner, limit, comment, has_acl),) = connection.execute(_DATABASE, [database]).fetchall()
        return cls(
            owner=owner,
            connection_limit=limit,
            comment=comment,
            grants=tuple(connection.execute(_GRANTS, [database])) if has_acl else None,
            settings=tuple(connection.execute(_SETTINGS, [database])),
        )

    @property
    def options(self) -> str:
        """The options of CREATE DATABASE for the owner and the connection limit."""
        return f"OWNER {identifier(self.owner)} CONNECTION LIMIT {self.connection_limit}"

    def statements(self, name: str) -> list[str]:
        """The statements that give the other properties to a new database with those `options`."""
        database, found = f"DATABASE {identifier(name)}", []
        if self.comment is not None:
            found.append(f"COMMENT ON {database} IS {literal(self.comment)}")
        if self.grants is not None:
            found.append(f"REVOKE ALL ON {database} FROM PUBLIC, {identifier(self.owner)}")
        for privilege, grantee, is_grantable in self.grants or ():
            whom = identifier(grantee) if grantee else "PUBLIC"
            option = " WITH GRANT OPTION" if is_grantable else ""
            found.append(f"GRANT {privilege} ON {database} TO {whom}{option}")
        for role, setting in self.settings:
            key, _, value = setting.partition("=")
            holder = f"ROLE {identifier(role)} IN {database}" if role else database
            found.append(f"ALTER {holder} SET {identifier(key)} = {_values(key, value)}")
        return found


def _values(key: str, stored: str) -> str:
    """The right side of a SET that stores this value."""
    if key not in _LISTS_OF_NAMES:
        return literal(stored)
    names = [plain.lower() or quoted.replace('""', '"') for quoted, plain in _NAME.findall(stored)]
    return ", ".join(map(literal, names or [""]))
