"""Goal: a database from another fleet or with another salt gets its cluster's password, once.

Method: `adopt` runs on a real server, as at each start of a writer. Logins show the password.
"""

import pymysql
import pytest

from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.security.salted_password import salted
from compute_node.config import ADMIN, MASTER
from compute_node.engines.mysql.server.master_password import adopt
from compute_node.orders import ClusterIdentity
from tests.support.prepared_mysql import PASSWORD, run


@pytest.fixture(autouse=True)
async def admin(server):
    with server.own_session() as server.session:
        execute = server.session.execute
        yield execute
        await execute("alter user %s discard old password", (MASTER,))
        await execute(
            "alter user %s identified by %s account unlock"
            " password history default password reuse interval default",
            (MASTER, PASSWORD),
        )
        await execute("alter user %s@localhost attribute %s", (ADMIN, '{"fleet": null}'))


def gtids(server, password):
    with server.connect(password=password) as session:
        return run(session, f"{TOOL_COMMENT} select @@gtid_executed")


async def test_another_fleets_passwords_are_replaced_once(server, admin):
    before = gtids(server, PASSWORD)
    await adopt(server, ClusterIdentity(fleet="lost"), "unused")
    assert gtids(server, PASSWORD) == before
    await admin("alter user %s identified by 'next' retain current password", (MASTER,))
    await admin("alter user %s account lock", (MASTER,))
    before = await admin("select @@gtid_executed")

    await adopt(server, ClusterIdentity(fleet="new"), "ours")
    assert gtids(server, "ours") != before, "readers get the password from the binlog"
    for theirs in (PASSWORD, "next"):
        with pytest.raises(pymysql.OperationalError, match="Access denied"):
            server.connect(password=theirs)

    await admin("alter user %s identified by 'chosen-later'", (MASTER,))
    await adopt(server, ClusterIdentity(fleet="new", foreign=True), "ours")
    server.connect(password="chosen-later").close()


async def test_a_salt_replaces_the_fleets_password_also_in_a_stored_database(server):
    await adopt(server, ClusterIdentity(fleet="own"), PASSWORD)
    own = ClusterIdentity(fleet="own", password_salt="salt")
    await adopt(server, own, PASSWORD)
    with pytest.raises(pymysql.OperationalError, match="Access denied"):
        server.connect(password=PASSWORD)
    before = gtids(server, salted(PASSWORD, "salt"))
    await adopt(server, own, PASSWORD)
    assert gtids(server, salted(PASSWORD, "salt")) == before


async def test_a_promoted_secondary_derives_it_from_the_primarys_fleet(server):
    await adopt(
        server, ClusterIdentity(fleet="x", password_salt="s", foreign_password="x's"), "y's"
    )
    server.connect(password=salted("x's", "s")).close()


async def test_a_foreign_database_that_records_no_fleet_gets_the_password(server):
    await adopt(server, ClusterIdentity(fleet="new", foreign=True), "ours")
    server.connect(password="ours").close()
