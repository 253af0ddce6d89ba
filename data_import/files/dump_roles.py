"""The roles that a dump defines (pg_dumpall) or only mentions (pg_dump). Pure."""

from __future__ import annotations

import re
from dataclasses import replace

from data_import.files.syntax import NAME, loose, name_of, pattern, string_of
from data_import.postgres.roles import Membership, Role, check_roles, is_built_in, without_built_in
from data_import.source import Finding, left_behind, note

_CREATE = pattern(rb"CREATE ROLE (<name>);")
_ATTRIBUTES = pattern(
    rb"ALTER ROLE (<name>) WITH((?: (?:NO)?(?:SUPERUSER|INHERIT|CREATEROLE|CREATEDB|LOGIN"
    rb"|REPLICATION|BYPASSRLS))+)(?: CONNECTION LIMIT (\d+))?(?: PASSWORD +(<string>))?"
    rb"(?: VALID UNTIL (<string>))?;"
)
_COMMENT = pattern(rb"COMMENT ON ROLE (<name>) IS +(<string>);")
_MEMBERSHIP = pattern(rb"GRANT (<name>) TO (<name>)(?: WITH ([A-Z, ]+?))?(?: GRANTED BY <name>)?;")
_MENTIONS = tuple(
    map(
        loose,
        (
            rb"ALTER .*\sOWNER TO (<name>)\s*;\Z",
            (
                rb"(?:GRANT|REVOKE|ALTER DEFAULT) .*\s(?:TO|FROM) (<name>(?:\s*,\s*<name>)*)"
                rb"(?: WITH GRANT OPTION)?\s*;\Z"
            ),
            rb"CREATE SCHEMA (?:IF NOT EXISTS )?(?:<name> )?AUTHORIZATION (<name>)",
            rb"ALTER DEFAULT PRIVILEGES FOR ROLE (<name>) ",
            rb"ALTER (?:ROLE|USER) (?!MAPPING |ALL )(<name>) ",
            rb"SET ROLE (?:TO )?(<name>)\s*;",
            rb"SET SESSION AUTHORIZATION (<name>);",
            rb"CREATE USER MAPPING FOR (<name>) ",
            (
                rb"CREATE POLICY <name> ON <name>\.<name>(?: AS \w+)?(?: FOR \w+)?"
                rb" TO (<name>(?:, <name>)*)"
            ),
        ),
    )
)
_CREATED = loose(rb"\bCREATE (?:ROLE|USER|GROUP) (?!MAPPING )(<name>)")
_KEYWORDS = ("public", "current_user", "current_role", "session_user", "none", "default")
_EVENT_TRIGGER_OWNER = pattern(rb"ALTER EVENT TRIGGER <name> OWNER TO (<name>);")


class DumpRoles:
    """Collects the roles that the statements of one dump define or mention."""

    def __init__(self) -> None:
        self._defined: dict[str, Role] = {}
        self._mentioned: dict[str, Role] = {}
        self._created: set[str] = set()
        """The roles that the script's own statements create when they run."""

    def define(self, text: bytes) -> bool:
        """Record a statement if it is part of a role's definition, and return whether it is."""
        for form in (_CREATE, _ATTRIBUTES, _COMMENT, _MEMBERSHIP):
            if found := form.fullmatch(text):
                break
        else:
            return False
        name = name_of(found[2 if form is _MEMBERSHIP else 1])
        role = self._defined.get(name) or Role(name=name)
        if form is _ATTRIBUTES:
            role = _with_attributes(role, found)
        elif form is _COMMENT:
            role = replace(role, comment=string_of(found[2]))
        elif form is _MEMBERSHIP:
            membership = _membership(name_of(found[1]), found[3] or b"")
            self._mention(membership.group)
            role = replace(role, memberships=(*role.memberships, membership))
        self._defined[name] = role
        return True

    def notice(self, text: bytes) -> None:
        """Remember the roles that a statement needs or creates."""
        if text[:2].upper() == b"DO" or _CREATED.match(text):
            self._created.update(map(name_of, _CREATED.findall(text)))
        for form in _MENTIONS:
            if found := form.match(text):
                for identifier in re.findall(NAME, found[1]):
                    self._mention(name_of(identifier))
        if found := _EVENT_TRIGGER_OWNER.match(text):  # only a superuser can have owned one
            name = name_of(found[1])
            self._mentioned[name] = Role(name=name, superuser=True)

    def all(self) -> list[Role]:
        """Return the roles that must be created in a new cluster before the dump is restored."""
        roles = {name: role for name, role in self._mentioned.items() if name not in self._created}
        roles |= self._defined
        if any(role.password for role in roles.values()):  # else they were left out of the dump
            roles = {name: replace(r, password=r.password or "") for name, r in roles.items()}
        return without_built_in([roles[name] for name in sorted(roles)])

    def findings(self) -> list[Finding]:
        """Return the findings about roles that the import changes or leaves behind."""
        undefined = [role.name for role in self.all() if role.name not in self._defined]
        findings = (
            note("the dump does not define these roles; they are created without LOGIN", undefined),
            left_behind(
                "attributes and memberships of roles that every cluster has",
                sorted(filter(is_built_in, self._defined)),
            ),
        )
        return [*(each for each in findings if each.objects), *check_roles(self.all())]

    def _mention(self, name: str) -> None:
        if name not in _KEYWORDS:
            self._mentioned.setdefault(name, Role(name=name))


def _with_attributes(role: Role, found: re.Match[bytes]) -> Role:
    words = found[2].split()
    return replace(
        role,
        superuser=b"SUPERUSER" in words,
        login=b"LOGIN" in words,
        inherit=b"NOINHERIT" not in words,
        createdb=b"CREATEDB" in words,
        createrole=b"CREATEROLE" in words,
        replication=b"REPLICATION" in words,
        bypassrls=b"BYPASSRLS" in words,
        connection_limit=int(found[3] or -1),
        password=string_of(found[4]) if found[4] else None,
        valid_until=string_of(found[5]) if found[5] else None,
    )


def _membership(group: str, options: bytes) -> Membership:
    inherit = b"INHERIT TRUE" in options if b"INHERIT" in options else None
    set_role = False if b"SET FALSE" in options else None
    return Membership(group=group, admin=b"ADMIN" in options, inherit=inherit, set_role=set_role)
