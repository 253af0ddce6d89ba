"""Goal: no password leaves a PostgreSQL URL, and what cannot be imported is listed.

Method: the pure parts of the import, on literal values.
"""

from __future__ import annotations

import pytest

from boreal.errors import BadUsage
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.databases import (
    Database,
    Locale,
    check_database,
    cluster_locale,
    new_locale,
)
from data_import.postgres.roles import Membership, Role, check_roles, without_built_in
from data_import.postgres.schema import without_maintain
from data_import.postgres.server import Server

IMAGE = Capabilities(extensions=frozenset(), icu=False, is_local=False)


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:hunter2@db.example:5433/a%2Fb",
        "postgresql://me@[::1]/shop?password=hunter2&sslmode=require",
        "postgresql://me%40corp:hunter2@%2Frun%2Fpg/shop",
    ],
)
def test_an_address_names_the_same_database_without_the_password(url):
    server = Server.parse(url)
    again = Server.parse(server.address).parameters
    assert "hunter2" not in f"{server!r} {server.address} {server.public_conninfo}"
    assert again.items() <= server.parameters.items()
    assert {"user", "host", "dbname"} <= again.keys()


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:x@hunter2@db/shop",
        "postgresql://me:hunter2/x@db/shop",
        "postgresql://me:12/hunter2@db/shop",
        "postgresql://me:hunter2%zz@db/shop",
        "postgresql://me:hunter2@/shop",
        "postgresql://me:hunter2@a,b/shop",
        "postgresql://me@db/shop?sslpassword=hunter2",
    ],
)
def test_a_malformed_url_is_refused_without_repeating_it(url):
    with pytest.raises(BadUsage) as refusal:
        Server.parse(url)
    assert "hunter2" not in refusal.value.message


def test_auroras_predefined_roles_are_told_from_users_roles_of_their_names():
    def created(*roles):
        return [role.name for role in without_built_in(roles)]

    managers = Role(name="rds_superuser", memberships=(Membership(group="rds_password"),))
    groups = (Role(name="rds_password"), Role(name="rds_extension"))
    assert created(managers, *groups, Role(name="rdsadmin", connection_limit=0)) == []
    assert created(managers, Role(name="rds_ad", login=True)) == ["rds_ad"]
    assert created(*groups, Role(name="rdsadmin")) == ["rds_password", "rds_extension", "rdsadmin"]


def test_what_roles_lose_is_listed():
    groups = ("team", "pg_monitor", "pg_read_server_files", "rds_iam", "boreal_admin")
    roles = [
        Role(name="kept", login=True, password="SCRAM-SHA-256$4096:x"),
        Role(name="group", password=None),
        Role(name="unread", login=True, password=None),
        Role(name="old", login=True, password="md5" + "0" * 32),
        Role(name="boreal_etl", bypassrls=True),
        Role(name="etl", bypassrls=True, memberships=tuple(Membership(group=g) for g in groups)),
    ]
    assert [each.objects for each in check_roles(roles)] == [
        ("unread",),
        ("old",),
        ("boreal_etl",),
        ("etl in pg_read_server_files", "etl in rds_iam", "etl in boreal_admin"),
    ]


@pytest.mark.parametrize(
    ("name", "locale", "expected"),
    [
        ("shop", Locale(collate="C.utf8", ctype="C.utf8"), None),
        ("shop", Locale(encoding="LATIN1", collate="C", ctype="C"), None),
        ("shop", Locale(encoding="LATIN1", collate="de_DE", ctype="de_DE"), "LATIN1 with C"),
        ("shop", Locale(provider="i", provider_locale="sv"), "UTF8 with en_US.UTF-8"),
        ("shop", Locale(collate="de_DE.UTF-8", ctype="de_DE.UTF-8"), "UTF8 with en_US.UTF-8"),
        ("postgres", Locale(collate="C", ctype="C"), None),
        ("postgres", Locale(encoding="LATIN1", collate="C", ctype="C"), "UTF8 with en_US.UTF-8"),
    ],
)
def test_a_changed_locale_is_listed(name, locale, expected):
    database = Database(
        name=name,
        owner="o",
        connection_limit=-1,
        comment=None,
        locale=locale,
        grants=(),
        settings=(),
    )
    assert str(new_locale(database, IMAGE)) == (expected or str(locale))
    assert len(list(check_database(database, IMAGE))) == bool(expected)
    keeps_own = name == "postgres" and not expected
    assert cluster_locale([database], IMAGE) == (locale.collate if keeps_own else "")


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (b"GRANT MAINTAIN ON TABLE s.t TO r;", []),
        (b"ALTER DEFAULT PRIVILEGES FOR ROLE o IN SCHEMA s GRANT MAINTAIN ON TABLES TO r;", []),
        (b"GRANT MAINTAIN,UPDATE ON TABLE s.t TO r;", [b"GRANT UPDATE ON TABLE s.t TO r;"]),
        (b'GRANT ALL ON TABLE s."MAINTAIN" TO r;', [b'GRANT ALL ON TABLE s."MAINTAIN" TO r;']),
    ],
)
def test_only_the_privilege_maintain_is_dropped(statement, expected):
    assert without_maintain(statement) == expected
