"""Our module in PostgreSQL: the rights that no GRANT can give, made safe to give.

Preloaded by `shared_preload_libraries` into stock PostgreSQL 16, in ten parts.

`commands.c`: what PostgreSQL keeps for superusers and members of `rds_superuser` may do here: event
triggers, publications of all tables. Nobody closes the database that Boreal works in, and the roles
that carry rights stay.

`membership.c`: members of `rds_replication` have the attribute REPLICATION while they are members.

`event_triggers.c`: users' event triggers never run as a superuser, or they would be a way to become
one.

`replication.c`: who may replicate gets logical replication only, and cannot pass for the storage
whose answers let commits go.

`subscriptions.c`: no subscription starts before a clone's inherited ones are disabled.

`logins.c`: members of `rds_iam` log in with a token, over TLS.

`hot_pages.c`: which pages are in shared buffers, and the reading of such a list.

`index_scans.c`: an index scan that waits for pages hints at those it will want next.

`rds_settings.c`: the settings `rds.force_ssl` and `rds.logical_replication`.

`module.c`: the setting by which AWS's driver wrappers recognise Aurora.

Rights that rest on it are given, and kept, only where it is loaded
(`compute_node.engines.postgres.server.catalog`).
"""

from __future__ import annotations

from pathlib import Path

from boreal import libraries

SOCKET_VARIABLE = "BOREAL_LOGIN_SOCKET"
"""The environment variable by which it finds who checks tokens (`server.logins`)."""


def install(into: Path) -> Path:
    """Copy the extension into a directory that PostgreSQL's account can read; return the copy."""
    return libraries.install("boreal_module", into)


build = build_if_possible = install  # TEMPORARY
