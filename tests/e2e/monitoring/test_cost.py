"""Goal: `boreal cost` bills what a cluster really did.

Method: single commits of small rows, each of which is at least one write I/O, on both engines.
"""

from __future__ import annotations

import json

import pytest

from tests.support.waiting import until

pytestmark = pytest.mark.monitoring
COMMITS = 500


def test_commits_are_billed_and_the_storage_type_is_shown(fleet, database, tmp_path):
    def bill(*options):
        shown = fleet.boreal("cost", "--json", f"--cluster={database.name}", *options)
        return next(iter(json.loads(shown[shown.index("{") :])["clusters"]), None)

    before = until(bill, "measurements")["usage"]["write_ios"]
    with database.cluster.connect() as connection, connection.cursor() as cursor:
        cursor.execute("create table billed (n int primary key)")
        for number in range(COMMITS):
            cursor.execute("insert into billed values (%s)", (number,))
        cursor.execute("drop table billed")
    until(lambda: bill()["usage"]["write_ios"] >= before + COMMITS, "the commits to be billed")

    until(lambda: bill()["usage"]["volume_bytes"], "the volume's size")
    database.modify(StorageType="aurora-iopt1")
    found = bill()
    usage, months = found["usage"], found["usage"]["metered_s"] / 3600 / 730
    ios = usage["read_ios"] + usage["write_ios"]
    assert found["storage_type"] == "aurora-iopt1"
    assert usage["volume_bytes"] > 1 << 20
    assert usage["acu_s"] > 0
    assert found["standard"]["io"] == pytest.approx(ios * 0.20e-6 / months, abs=0.01)
    assert found["io_optimized"]["io"] == 0
    assert "I/O-Optimized" in fleet.boreal("cost")

    own = tmp_path / "prices.toml"
    printed = fleet.boreal("cost", "--print-prices")
    own.write_text(printed.replace("million_ios = 0.20", "million_ios = 1e6"))
    assert bill(f"--prices={own}")["cheaper"] == "aurora-iopt1"
