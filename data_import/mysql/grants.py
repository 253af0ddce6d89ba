"""Reduces the lines of SHOW GRANTS to what the master user may grant. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from boreal.engines.mysql.privileges import MASTER_PRIVILEGES, SCHEMA_CHANGES
from boreal.engines.mysql.tokens import quote_name
from boreal.mysql_inspection.syntax import SYSTEM_SCHEMAS

NAME = r"`(?:[^`]|``)*`"
_GRANT = re.compile(
    rf"(?P<verb>GRANT|REVOKE) (?P<privileges>[A-Z](?:[^`]|{NAME})*?) ON "
    rf"(?P<kind>PROCEDURE |FUNCTION |)(?P<schema>\*|{NAME})\.(?P<object>\*|{NAME})"
    r"(?P<rest> (?:TO|FROM) .*)",
    re.DOTALL,
)
_PRIVILEGE = re.compile(rf"[A-Z][A-Z_0-9 ]*(?:\((?:[^`)]|{NAME})*\))?")
_READING = frozenset(MASTER_PRIVILEGES) - frozenset(SCHEMA_CHANGES)
_PATTERN_PART = re.compile(r"\\?.", re.DOTALL)


@dataclass(frozen=True, slots=True, kw_only=True)
class Reduced:
    """The statements that replace one line of SHOW GRANTS, and what they leave out."""

    statements: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    """The privileges in the source's GRANT that the account does not get in the new cluster."""
    pattern: str = ""
    """The GRANT's wildcard pattern of database names, if it was expanded and so covers only the
    databases that exist now.
    """


def global_privileges(lines: Sequence[str]) -> set[str]:
    """The privileges that an account has in all users' schemas, given its SHOW GRANTS."""
    granted: set[str] = set()
    revoked: set[str] = set()
    for found in filter(None, map(_GRANT.fullmatch, lines)):
        if found["schema"] == "*":
            granted.update(_PRIVILEGE.findall(found["privileges"]))
        elif found["verb"] == "REVOKE" and _bare(found["schema"]) not in SYSTEM_SCHEMAS:
            revoked.update(_PRIVILEGE.findall(found["privileges"]))
    return granted - revoked


def reduce(line: str, databases: Sequence[str], *, wildcards: bool) -> Reduced:
    """Reduce one line of SHOW GRANTS to what the master user may grant.

    With `wildcards`, `_` and `%` in a database's name are patterns. The new cluster has no such
    patterns, so they are expanded to the matching `databases`.
    """
    if line.startswith("GRANT PROXY "):
        return Reduced(lost=("PROXY",))
    found = _GRANT.fullmatch(line)
    if found is None:  # it grants roles
        return Reduced(statements=(line,))
    asked = kept = _PRIVILEGE.findall(found["privileges"])
    schema, schemas, pattern = _bare(found["schema"]), [found["schema"]], ""
    if found["schema"] == "*":
        kept = [each for each in asked if each in MASTER_PRIVILEGES or each == "USAGE"]
    elif schema in SYSTEM_SCHEMAS:
        kept = [each for each in asked if each.partition(" (")[0] in _READING]
    elif wildcards and found["object"] == "*":
        schemas = [quote_name(each) for each in _matching(schema, databases)]
        pattern = schema if "%" in _PATTERN_PART.findall(schema) else ""
    head = f"{found['verb']} {', '.join(kept)} ON {found['kind']}"
    statements = (f"{head}{each}.{found['object']}{found['rest']}" for each in schemas if kept)
    lost = (each for each in asked if each not in kept and found["verb"] == "GRANT")
    return Reduced(statements=tuple(statements), lost=tuple(lost), pattern=pattern)


def _bare(name: str) -> str:
    return name[1:-1].replace("``", "`")


def _matching(pattern: str, databases: Sequence[str]) -> list[str]:
    parts = _PATTERN_PART.findall(pattern)
    regex = "".join({"%": ".*", "_": "."}.get(part, re.escape(part[-1])) for part in parts)
    literal = [] if "%" in parts else ["".join(part[-1] for part in parts)]
    return sorted({*literal, *(name for name in databases if re.fullmatch(regex, name, re.DOTALL))})
