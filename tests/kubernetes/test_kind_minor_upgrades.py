"""Goal: on real kubelets, with a read-only root and no egress, a minor upgrade loses no commit.

Method: the installation of kind.py under a ledger. `make kubernetes` adds the older builds.
"""

import pytest

from boreal.engines.majors import DEFAULT
from boreal.engines.mysql import installation as mysql
from tests.kubernetes import kind
from tests.support.engine_builds import OLDER, OLDER_MYSQL
from tests.support.waiting import until

pytestmark = pytest.mark.kubernetes


def test_main_moves_to_another_build_and_back(dsn, client):
    for version in (OLDER, DEFAULT.bundled):
        print(kind.boreal("upgrade", f"--to={version}", "--allow-downgrade"))
        assert kind.query(dsn, "show server_version") == [(version,)]
        assert {row["postgres"]["version"] for row in kind.status()["compute"]} == {version}
        client.progress()


def test_mysql_moves_to_another_build_and_back(dsn):
    with kind.applied("shop", {"engine": "mysql", "instances": 2}) as shop:
        until(lambda: kind.is_healthy("shop", 2), "both instances to serve")
        with kind.ledger(shop) as client:
            for version in (OLDER_MYSQL, mysql.BUNDLED_VERSION):
                kind.boreal("upgrade", "--cluster=shop", f"--to={version}", "--allow-downgrade")
                assert kind.query(shop, "select @@innodb_version") == [(version,)]
        print(f"longest write stall {client.longest_stall_s():.1f} s")
