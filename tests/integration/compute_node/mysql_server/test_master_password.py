"""Goal: a database from another fleet gets this fleet's master password, and only once.

Method: `adopt` runs on a real server, as at each start of a writer. Logins show the password.
"""

import pymysql
import pytest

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
        return run(session, "select @@gtid_executed")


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


async def test_a_foreign_database_that_records_no_fleet_gets_the_password(server):
    await adopt(server, ClusterIdentity(fleet="new", foreign=True), "ours")
    server.connect(password="ours").close()
