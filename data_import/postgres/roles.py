"""Roles and their memberships. A superuser becomes a member of `rds_superuser`.

The master user becomes a member of every imported role, so that it can assign their objects.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

import psycopg

from boreal.engines.postgres.predefined_roles import FIXED_OIDS, RDS_PASSWORD, RDSADMIN
from boreal.engines.quoting import identifier, literal
from boreal.names import MASTER_USER
from data_import.postgres.server import Session, explained, run, run_secret, value
from data_import.source import Finding, left_behind, note

ADMIN = "boreal_admin"
MANAGERS = "rds_superuser"
INTEGRATION = "boreal_integration"
"""The role of zero-ETL. A cluster gets it, with its privileges, with its first integration."""
BUILT_IN = frozenset({MASTER_USER, ADMIN, INTEGRATION, MANAGERS, "rds_replication", "rds_iam"})
_GRANTABLE = frozenset(
    {
        *(MANAGERS, "rds_replication", "pg_monitor", "pg_read_all_settings", "pg_read_all_stats"),
        *("pg_stat_scan_tables", "pg_signal_backend", "pg_checkpoint", "pg_create_subscription"),
        *("pg_use_reserved_connections", "pg_read_all_data", "pg_write_all_data"),
    }
)
"""The built-in roles whose memberships the import grants.

`rds_iam` is left out: through its memberships the master user would need a token to log in.
"""
_SCRAM = "SCRAM-SHA-256$"
_ROLES = """
select rolname, rolsuper, rolcanlogin, rolinherit, rolcreatedb, rolcreaterole, rolreplication,
  rolbypassrls, rolconnlimit, rolvaliduntil::text, shobj_description(oid, 'pg_authid'), {hash}
from {catalog} where rolname !~ '^pg_' order by 1
"""
_MEMBERSHIPS = """
select pg_get_userbyid(member), pg_get_userbyid(roleid), bool_or(admin_option),
  bool_or((to_jsonb(m) ->> 'inherit_option')::bool), bool_or((to_jsonb(m) ->> 'set_option')::bool)
from pg_auth_members m group by 1, 2 order by 1, 2
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """A role's membership in the role `group`, with the options of the grant."""

    group: str
    admin: bool = False
    inherit: bool | None = None
    set_role: bool | None = None
    """The grant's SET option. It is None for the default, as is `inherit`, before PostgreSQL 16."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Role:
    """A role of the source."""

    name: str
    superuser: bool = False
    login: bool = False
    inherit: bool = True
    createdb: bool = False
    createrole: bool = False
    replication: bool = False
    bypassrls: bool = False
    connection_limit: int = -1
    valid_until: str | None = None
    comment: str | None = None
    password: str | None = field(default=None, repr=False)
    """The password's hash: empty if the role has none, and None if it cannot be read."""
    memberships: tuple[Membership, ...] = ()


def is_built_in(name: str) -> bool:
    """Whether every new cluster has this role."""
    return name in BUILT_IN or name.startswith("pg_")


def without_built_in(roles: Sequence[Role]) -> list[Role]:
    """Return the roles, among a source's, that a new cluster does not have already.

    A role that only has the name of one of `FIXED_OIDS` is a user's, and takes over that name. So
    does Aurora's own `rdsadmin`, because it owns objects and nobody can become the predefined one.
    """
    has_auroras_roles = any(
        each.group == RDS_PASSWORD
        for role in roles
        if role.name == MANAGERS
        for each in role.memberships
    )

    def is_predefined(role: Role) -> bool:
        if role.name not in FIXED_OIDS or role.login:
            return False
        return role.connection_limit == 0 if role.name == RDSADMIN else has_auroras_roles

    return [role for role in roles if not is_built_in(role.name) and not is_predefined(role)]


def read_roles(source: Session) -> list[Role]:
    """Read the source's roles with their memberships, except the built-in ones."""
    groups: dict[str, list[Membership]] = {}
    for member, group, admin, inherit, set_role in run(source, _MEMBERSHIPS):
        membership = Membership(group=group, admin=admin, inherit=inherit, set_role=set_role)
        groups.setdefault(member, []).append(membership)
    if _can_read_hashes(source):
        query = _ROLES.format(catalog="pg_authid", hash="coalesce(rolpassword, '')")
    else:
        query = _ROLES.format(catalog="pg_roles", hash="null")
    names = Role.__slots__[:-1]
    roles = [
        Role(**dict(zip(names, row, strict=True)), memberships=tuple(groups.get(row[0], ())))
        for row in run(source, query)
    ]
    return without_built_in(roles)


def _can_read_hashes(source: Session) -> bool:
    """Whether the session can read password hashes, tested by a query.

    Aurora and Boreal refuse that to `pg_read_all_data`, whatever has_table_privilege says.
    """
    if not value(source, "select has_table_privilege('pg_authid', 'select')"):
        return False
    try:
        with source.transaction():
            run(source, "select rolpassword from pg_authid limit 0")
    except psycopg.errors.InsufficientPrivilege:
        return False
    return True


def check_roles(roles: Sequence[Role]) -> list[Finding]:
    """Return the findings about attributes, passwords and memberships that cannot be carried
    over.
    """
    logins = [role for role in roles if role.login]
    findings = (
        note(
            f"superusers become members of {MANAGERS}; their SECURITY DEFINER functions and their "
            "sessions have only its rights",
            [role.name for role in roles if role.superuser],
        ),
        left_behind(
            "passwords that the source's user cannot read; set them with ALTER ROLE",
            [role.name for role in logins if role.password is None],
        ),
        left_behind(
            "MD5 passwords; set them again with ALTER ROLE",
            [role.name for role in logins if role.password and not has_copyable_password(role)],
        ),
        left_behind(
            "the attribute BYPASSRLS",
            [
                role.name
                for role in roles
                if role.bypassrls and not (role.superuser or _keeps_bypassrls(role))
            ],
        ),
        left_behind(
            "memberships that the import cannot grant",
            [
                f"{role.name} in {each.group}"
                for role in roles
                for each in role.memberships
                if not _is_grantable(each)
            ],
        ),
    )
    return [finding for finding in findings if finding.objects]


def create_roles(target: Session, roles: Sequence[Role]) -> None:
    """Create roles in the new cluster, as its master user. Built-in names are skipped."""
    _define_roles(target, roles, present={}, revoked_passwords=())


def update_roles(
    target: Session, roles: Sequence[Role], revoked_passwords: Collection[str]
) -> None:
    """Give roles of the new cluster the source's definitions, and create those that it lacks.

    A role whose password cannot be copied keeps the one that it has in the new cluster, unless
    its name is in `revoked_passwords`.
    """
    present = {role.name: role for role in read_roles(target)}
    _define_roles(target, roles, present, revoked_passwords)


def drop_roles(target: Session, names: Collection[str]) -> None:
    """Drop those of the named roles that the new cluster has."""
    for role in read_roles(target):
        if role.name in names:
            with explained(f"cannot drop the role {role.name}, which the source no longer has"):
                run(target, f"drop role {identifier(role.name)}")


def has_copyable_password(role: Role) -> bool:
    """Whether a role has a SCRAM password, and the source's user can read its hash."""
    return (role.password or "").startswith(_SCRAM)


def _define_roles(
    target: Session,
    roles: Sequence[Role],
    present: Mapping[str, Role],
    revoked_passwords: Collection[str],
) -> None:
    wanted = [_with_replication_by_membership(x) for x in roles if not is_built_in(x.name)]
    with target.transaction():
        run(target, "set local boreal.imports_roles = on")
        for role in wanted:
            name, former = identifier(role.name), present.get(role.name)
            with explained(f"cannot {'change' if former else 'create'} the role {role.name}"):
                run_secret(target, _definition(role, former, role.name in revoked_passwords))
                if role.comment != (former and former.comment):
                    run(target, f"comment on role {name} is {literal(role.comment or '')}")
                for each in filter(_is_grantable, former.memberships if former else ()):
                    run(target, f"revoke {identifier(each.group)} from {name}")
        for role in wanted:
            managers = [Membership(group=MANAGERS, inherit=True)] if role.superuser else []
            for each in filter(_is_grantable, (*role.memberships, *managers)):
                with explained(f"cannot grant {each.group} to {role.name}"):
                    run(target, _grant(role, each))


def _with_replication_by_membership(role: Role) -> Role:
    """Replace a role's REPLICATION, which Aurora refuses, by a membership in `rds_replication`."""
    if not role.replication:
        return role
    memberships = (*role.memberships, Membership(group="rds_replication", inherit=True))
    return replace(role, replication=False, memberships=memberships)


def _is_grantable(membership: Membership) -> bool:
    return membership.group in _GRANTABLE or not is_built_in(membership.group)


def _attributes(role: Role) -> list[str]:
    attributes = {
        "login": role.login,
        "inherit": role.inherit,
        "createdb": role.createdb or role.superuser,
        "createrole": role.createrole or role.superuser,
        "replication": role.replication,
        "bypassrls": _keeps_bypassrls(role),
    }
    return [name if has else f"no{name}" for name, has in attributes.items()]


def _definition(role: Role, former: Role | None, revokes_password: bool) -> str:
    """Return the CREATE ROLE, or the ALTER ROLE that makes `role` of `former`."""
    # Naming an attribute in ALTER ROLE takes a privilege, even if its value stays.
    unchanged = _attributes(former) if former else []
    options = [each for each in _attributes(role) if each not in unchanged]
    options.append(f"connection limit {role.connection_limit:d}")
    if role.valid_until or (former and former.valid_until):
        options.append(f"valid until {literal(role.valid_until or 'infinity')}")
    if role.password and has_copyable_password(role):
        options.append(f"password {literal(role.password)}")
    elif revokes_password:
        options.append("password null")
    return f"{'alter' if former else 'create'} role {identifier(role.name)} {' '.join(options)}"


def _grant(role: Role, membership: Membership) -> str:
    options = {"admin": membership.admin, "inherit": membership.inherit, "set": membership.set_role}
    chosen = ", ".join(f"{name} {on}" for name, on in options.items() if on is not None)
    return f"grant {identifier(membership.group)} to {identifier(role.name)} with {chosen}"


def _keeps_bypassrls(role: Role) -> bool:
    """Whether a role keeps BYPASSRLS.

    One named `boreal_*` does not, as that marks Boreal's own roles.
    """
    return role.bypassrls and not role.superuser and not role.name.startswith("boreal_")
