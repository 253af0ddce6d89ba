"""Operations on the two servers of these tests."""

from __future__ import annotations

from compute_node.engines.mysql.server.configuration import data_directory
from tests.support.prepared_mysql import run
from tests.support.waiting import until


def as_admin(server, *statements):
    with server.admin() as session:
        return run(session, *statements)


def restart_as_clone(server):
    """The writer of another volume has the same files and another `server_uuid`."""
    (data_directory(server.config) / "auto.cnf").unlink()
    server.start()


def purge_binlogs(source):
    """MySQL keeps a binlog while a dump reads it, so the purge is repeated."""
    ((newest, *_),) = source.run("flush binary logs", "show binary log status")
    purge = f"purge binary logs to '{newest}'"
    until(lambda: len(source.run(purge, "show binary logs")) == 1, "the purge")
