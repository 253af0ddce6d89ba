"""Keeps a live import's roles, and its database's own properties, equal to the source's.

Logical replication carries neither, so the cut-over copies again what has changed since the copy.
What has not changed on the source stays as it is, such as a password that could not be copied and
was then set in the new cluster.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from data_import.postgres.databases import read_database, reconfigure_database
from data_import.postgres.live_checks import digest_of
from data_import.postgres.roles import (
    Role,
    check_roles,
    create_roles,
    drop_roles,
    has_copyable_password,
    read_roles,
    update_roles,
)
from data_import.postgres.server import Session
from data_import.source import Job, begun_by_release_1, left_behind, note

_ROLES, _DATABASE = "role digests", "database digest"
"""The keys in `Job.notes` of each role's `_Copied`, and of the database's digest."""
_DIGEST_CHARACTERS = 12


class _Copied(NamedTuple):
    """What the new cluster has of one of the source's roles."""

    digest: str = ""
    """The digest of the role as it was copied; empty if that is not known."""
    has_password: bool = False


def copy(job: Job, source: Session, target: Session) -> None:
    """Create the source's roles, and record them and the database as `source` sees them."""
    roles = read_roles(source)
    create_roles(target, roles)
    job.remember({_ROLES: json.dumps(_copies(roles)), _DATABASE: digest_of(read_database(source))})


def copy_changes(job: Job, source: Session, target: Session) -> None:
    """Create, change and drop roles as the source has since `copy`, and give the database its
    present owner, privileges and settings. Repeatable after any failure.
    """
    roles, database = read_roles(source), read_database(source)
    before, now = _recorded(job), _copies(roles)
    changed = [role for role in roles if before.get(role.name) != now[role.name]]
    dropped = sorted(before.keys() - now.keys())
    has_new_properties = job.notes.get(_DATABASE) != digest_of(database)
    if not (changed or dropped or has_new_properties):
        return
    passwords = {name for name, each in (*before.items(), *now.items()) if each.has_password}
    unknown = {role.name: _Copied(has_password=role.name in passwords) for role in changed}
    job.remember({_ROLES: json.dumps({**before, **unknown})})
    update_roles(target, changed, revoked_passwords=passwords)
    if has_new_properties:
        job.remember({_DATABASE: ""})
        reconfigure_database(target, database, job.reporter)
        job.reporter.notice("the database's owner, privileges and settings were copied again")
    drop_roles(target, dropped)
    job.remember({_ROLES: json.dumps(now), _DATABASE: digest_of(database)})
    lost = [each.name for each in database.settings if has_new_properties and not each.is_copied]
    for finding in (
        note("roles that were new or had changed were copied", [role.name for role in changed]),
        note("roles that the source no longer has were dropped", dropped),
        left_behind("settings of roles and databases that the import cannot set", lost),
        *check_roles(changed),
    ):
        if finding.objects:
            job.reporter.notice(f"{finding.severity}: {finding}")


def check_recorded(job: Job) -> None:
    """Raise BadUsage unless `copy` has recorded the roles, which releases before 2.0 did not."""
    if _ROLES not in job.notes:
        raise begun_by_release_1(job)


def _recorded(job: Job) -> Mapping[str, _Copied]:
    return {name: _Copied(*fields) for name, fields in json.loads(job.notes[_ROLES]).items()}


def _copies(roles: Sequence[Role]) -> dict[str, _Copied]:
    # Every client of the catalog can read the notes. The digest of a SCRAM hash reveals nothing
    # without its random salt, but that of an MD5 hash would confirm a guess.
    copies = {}
    for role in roles:
        password = role.password if has_copyable_password(role) else None
        digest = digest_of((replace(role, password=None), password))[:_DIGEST_CHARACTERS]
        copies[role.name] = _Copied(digest, has_password=password is not None)
    return copies
