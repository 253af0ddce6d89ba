"""Checks before the cut-over that nothing imported has more rights than the master user."""

from __future__ import annotations

from boreal.engines.mysql.privileges import INTERNAL_ACCOUNTS, MASTER_PRIVILEGES, RDS_ADMIN
from boreal.errors import Failed
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.session import Session
from data_import.source import Finding, note, refused

_GLOBAL_PRIVILEGES = """SELECT grantee, privilege_type FROM information_schema.user_privileges
    WHERE privilege_type != 'USAGE'"""
_ROLES = "SELECT to_user, from_user FROM mysql.role_edges"


def check_rights(target: Session) -> list[Finding]:
    """Check that no account or definer has more rights than the master user; else Failed.

    Returns a note about the objects whose definer was not imported, if there are any.
    """
    accounts = set(target.column("SELECT concat(user, '@', host) FROM mysql.user"))
    accounts.discard(f"{RDS_ADMIN}@localhost")  # nothing can run with its privileges
    definers = inventory.definers(target)
    excess = [
        f"{name} runs as {definer}"
        for name, definer in definers
        if definer.rpartition("@")[0] in INTERNAL_ACCOUNTS
    ]
    excess += [
        f"{grantee} has {privilege}"
        for grantee, privilege in target.rows(_GLOBAL_PRIVILEGES)
        if privilege not in MASTER_PRIVILEGES
        and grantee != f"'{RDS_ADMIN}'@'localhost'"
        and grantee.rpartition("@")[0][1:-1] not in INTERNAL_ACCOUNTS
    ]
    excess += [
        f"{user} has the role {role}"
        for user, role in target.rows(_ROLES)
        if role in INTERNAL_ACCOUNTS
    ]
    if excess:
        raise Failed(str(refused("change these on the source, and repeat --finish", excess)))
    orphans = [f"{name} ({definer})" for name, definer in definers if definer not in accounts]
    text = "these fail until you give them another definer, since theirs was not imported"
    return [note(text, orphans)] if orphans else []
