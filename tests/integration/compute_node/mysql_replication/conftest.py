"""An instance's MySQL and a stock one. A test finds each with an empty `d.t` and no GTIDs."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.integration.compute_node.mysql_replication.servers import as_admin
from tests.support.mysql_server import stock_mysql
from tests.support.prepared_mysql import prepared_mysql

_RESET = (
    "stop replica",
    "reset replica all",
    "set global read_only = off",
    "drop database if exists d",
    "drop database if exists `sys.d`",
    "create database d",
    "create table d.t (n int primary key)",
    "reset binary logs and gtids",
)


@pytest.fixture(scope="package")
def shared_server():
    """Its replicas have no certificate authority, so they connect without TLS."""
    with prepared_mysql(require_secure_transport="0") as running:
        yield running


@pytest.fixture(scope="package")
def shared_source():
    gtids = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}
    with stock_mysql({**gtids, "server_id": "2"}) as running:
        running.run(
            "create user boreal_replication identified by 'secret'",
            "grant all on *.* to boreal_replication",
        )
        yield running


@pytest.fixture
def server(shared_server):
    as_admin(shared_server, *_RESET)
    with ExitStack() as shared_server.guards:
        yield shared_server


@pytest.fixture
def source(server, shared_source):
    """It is reset after `server`, which may still have replicated it."""
    shared_source.run(*_RESET)
    return shared_source


@pytest.fixture(scope="package")
def shared_replica():
    with prepared_mysql(writer=False) as running:
        yield running


@pytest.fixture
def replica(shared_replica, server):
    """A server with a reader's options, to which `replay` applies the binlog of `server`."""
    as_admin(
        server,
        "alter user boreal_replication identified by 'secret' account unlock",
        "reset binary logs and gtids",
        "drop database if exists d",
        "create database d",
        "create table d.t (n int)",
    )
    yield shared_replica
    as_admin(shared_replica, "stop replica", "reset replica all", "reset binary logs and gtids")
