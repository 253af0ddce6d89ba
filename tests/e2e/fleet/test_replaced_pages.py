"""Goal: after every node with pages was replaced, old states are still served, in the same space.

Method: three nodes have pages, and `boreal storage replace` replaces one after the other. Then the
states are read that only copied pages can give: the restore window, snapshots, a reader's point.
"""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime

import pytest

from boreal.local.cluster import directory_of
from boreal.types import parse_lsn
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.waiting import until

pytestmark = [pytest.mark.fleet, pytest.mark.long, pytest.mark.timeout(1800)]

_SUM = "select count(*), sum(n) from numbers"


def with_pages(fleet):
    nodes = json.loads(fleet.boreal("storage", "list", "--json"))["nodes"]
    return [each["name"] for each in nodes if each["keeps_pages"] and each["state"] == "active"]


def replace_page_nodes(fleet):
    former = with_pages(fleet)
    for name in former:
        fleet.boreal("storage", "replace", name, timeout_s=600)
    assert not {*former} & {*with_pages(fleet)}


def page_bytes(fleet):
    """Of the page stores on the node that needs most."""
    nodes = (fleet.directory / name for name in with_pages(fleet))
    return max(sum(file.stat().st_size for file in node.rglob("*.images")) for node in nodes)


def test_the_restore_window_and_the_sharing_of_snapshots_remain():
    with local_cluster("--readers=0", "--page-copies=3", "--retain-log-mib=16") as fleet:
        fleet.query("create table numbers as select generate_series(1, 20000) as n")
        first, early = fleet.query(_SUM), datetime.fromtimestamp(time.time(), UTC).isoformat()
        for number in range(5):
            fleet.query(f"delete from numbers where n % 10 = {number}")
            fleet.take_bundle()
            fleet.boreal("snapshot", f"kept-{number}")
        last, before = fleet.query(_SUM), page_bytes(fleet)
        replace_page_nodes(fleet)
        assert page_bytes(fleet) < 2 * before
        fleet.boreal("backtrack", f"--to={early}")
        assert fleet.query(_SUM) == first

        # The parent of the snapshots is deleted now, so they are copied without it.
        fleet.boreal("storage", "replace", with_pages(fleet)[0], timeout_s=600)
        assert page_bytes(fleet) < 3 * before
        fleet.boreal("restore", "again", "--snapshot=kept-4")
        again = LocalCluster(directory_of(fleet.directory, "again"))
        assert again.query(_SUM) == last
        for cluster in (fleet, again):
            cluster.boreal("verify")


def test_a_mysql_reader_keeps_its_point():
    options = ("--engine=mysql", "--page-copies=3", "--retain-log-mib=16", "--history-size=0")
    with local_cluster(*options, "--readers=0", kind=MysqlCluster) as fleet:
        create = "create table {} (id serial primary key, body mediumblob)"
        insert = "insert into {} (body) select repeat(random_bytes(1024), 1024)"
        fleet.run(*map(create.format, ("cold", "filler")), *[insert.format("cold")] * 4)
        fleet.boreal("add-reader")
        (reader,) = fleet.reader_names()
        began = fleet.instance_status(reader).incarnation
        followers = until(lambda: fleet.instance_status("db-1").followers or None, "its report")

        def collected():
            fleet.run(*[insert.format("filler")] * 4, "truncate filler")
            fleet.take_bundle()
            starts = [parse_lsn(node["log_start"]) for node in fleet.status()["storage"]]
            return min(starts) > followers[0].floor_lsn

        until(collected, "the WAL at the reader's point to be deleted", timeout_s=600)
        replace_page_nodes(fleet)
        checksum = "checksum table cold"
        assert fleet.query(checksum, fleet.dsn_of(reader)) == fleet.query(checksum)
        assert fleet.instance_status(reader).incarnation == began
        fleet.boreal("verify")
