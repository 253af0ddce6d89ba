"""Goal: a proxy, PostgreSQL 18 and an open blue/green deployment outlast an upgrade of Boreal.

The release then refuses the migrated fleet, and harms nothing.

Method: as in test_upgrade.py, with the last release.
"""

import json

import psycopg
import pytest

from tests.e2e.local import LocalCluster, fleet_directory
from tests.released.json_fields import check_fields
from tests.released.test_upgrade import (
    POSTGRES_SUM,
    RELEASES,
    REPOSITORY,
    ReleasedCluster,
    install_release,
)
from tests.support.aws_account import Account
from tests.support.incidents import expect
from tests.support.proxies import running_proxy
from tests.support.services import only_if

INSERT = "insert into t select n, md5(n::text) from generate_series({}, {}) n"

pytestmark = only_if((REPOSITORY / ".git").exists(), "needs the repository's history")


@pytest.mark.long
def test_the_services_go_on_and_there_is_no_way_back(tmp_path):
    program = install_release(tmp_path, RELEASES["1.2.0"], majors="18")
    with fleet_directory() as directory:
        old, main = ReleasedCluster(directory, program), LocalCluster(directory)
        expect("traceback", matching="_schedule_rpc_coro")  # the release may print it as it stops
        old.up("--engine-version=18")
        old.query("create table t (id int primary key, v text);" + INSERT.format(1, 1000))
        password = psycopg.conninfo.conninfo_to_dict(old.dsn)["password"]
        with running_proxy(
            Account(old.boreal("aws-env")), "POSTGRESQL", {"boreal": password}
        ) as proxy:
            old.boreal("blue-green create", "--setting=work_mem=16MB")
            old.query(INSERT.format(1001, 2000))
            stored = old.query(POSTGRES_SUM)

            assert "restarting all of it" in main.boreal("up")
            check_fields("blue-green list", json.loads(main.boreal("blue-green list", "--json")))
            proxy.await_health("AVAILABLE")
            pooled = f"postgresql://boreal:{password}@{proxy.host}/postgres"
            assert main.query(POSTGRES_SUM, pooled) == stored
            main.query(INSERT.format(2001, 3000), pooled)
            stored = main.query(POSTGRES_SUM)
            expect("restart", "failover")
            main.boreal("blue-green switchover")
            assert main.query("show work_mem") == [("16MB",)]
            assert main.query(POSTGRES_SUM, pooled) == stored
        main.boreal("down")

        with pytest.raises(
            AssertionError, match=r"another version of Boreal|there is no downgrade"
        ):
            old.boreal("up")
        main.boreal("up")
        assert main.query(POSTGRES_SUM) == stored
