"""Goal: a project that was written for Aurora starts unchanged.

Method: one fleet is made by init scripts, which create a cluster with AWS's command line.
"""

import gzip
import json
import shutil

import psycopg
import pytest

from boreal.engines import locales
from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.installation import of_version
from tests.e2e.local import LocalCluster, fleet_directory

SORTED = "select string_agg(x, ' ' order by x) from unnest('{apple,Banana,cherry}'::text[]) x"
AS_ON_AURORA = [("apple Banana cherry",)]
CREATE = """
rds() { aws --endpoint-url "$AWS_ENDPOINT_URL" rds "$@"; }
group=--db-cluster-parameter-group-name=app
rds create-db-cluster-parameter-group $group --description app \
    --db-parameter-group-family aurora-postgresql17
rds modify-db-cluster-parameter-group $group --parameters \
    ParameterName=rds.log_retention_period,ParameterValue=1440,ApplyMethod=immediate \
    ParameterName=apg_ccm_enabled,ParameterValue=1,ApplyMethod=immediate \
    ParameterName=shared_preload_libraries,ParameterValue=rdsutils,ApplyMethod=pending-reboot
app="--db-cluster-identifier app --engine aurora-postgresql"
rds create-db-cluster $app $group --master-username dbadmin --manage-master-user-password
rds create-db-instance $app --db-instance-identifier app-1 --db-instance-class db.r6g.large
boreal wait --cluster app
boreal psql --cluster app -c 'create table seeded ()'
"""


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    scripts = tmp_path_factory.mktemp("init")
    (scripts / "1.sql").write_bytes(
        b"\xef\xbb\xbfcreate table ran (n int);\r\ninsert into ran values (1)"
    )
    (scripts / "2.sql.gz").write_bytes(gzip.compress(b"insert into ran values (2);"))
    (scripts / "3.sh").write_text(CREATE)
    (scripts / "4.sql").write_text(
        "insert into ran values (4); wrong;\ninsert into ran values (0);"
    )
    (scripts / "5.sql").write_text("insert into ran values (0)")
    with fleet_directory() as directory:
        fleet = LocalCluster(directory)
        fleet.init_option = f"--init={scripts}"
        with pytest.raises(AssertionError, match=r"4\.sql failed with exit code"):
            fleet.up(fleet.init_option)
        yield fleet


def test_init_scripts_run_once_in_order_and_a_failure_stays_visible(fleet):
    with pytest.raises(AssertionError, match=r"4\.sql did not finish"):
        fleet.up()
    for dsn in (fleet.dsn, fleet.reader_dsn, fleet.boreal("dsn", "--cluster=app").strip()):
        with pytest.raises(psycopg.OperationalError, match="an init script has failed"):
            fleet.connect(dsn)
    assert fleet.boreal("psql", "--instance=db-1", "-Atc", "select sum(n) from ran") == "7\n"
    (fleet.directory / "init-scripts.json").unlink()
    fleet.up(fleet.init_option)
    assert fleet.query("select n from ran") == [(1,), (2,), (4,)]


def test_text_sorts_as_on_aurora(fleet):
    assert fleet.query(SORTED) == AS_ON_AURORA
    assert fleet.query(SORTED, fleet.boreal("dsn", "--cluster=app").strip()) == AS_ON_AURORA
    assert "no locale 'xx'" in fleet.boreal("create", "x", "--locale=xx", check=False)


@pytest.mark.long
def test_the_operator_chooses_a_default_build_and_allows_its_extension(fleet):
    home = fleet.directory / "engine" / "own"
    shutil.copytree(of_version(DEFAULT.bundled).home, home, symlinks=True)
    for name in ("mine", "other"):
        (home / f"share/extension/{name}.control").write_text("default_version = '1'\n")
        (home / f"share/extension/{name}--1.sql").write_text(
            "create function twice(int, int) returns int language internal as 'int4pl';"
            "select twice('1', '1')"
        )
    (home / "share/extension/adminpack.control").touch()
    refused = fleet.boreal("engines", "add", str(home), "--allow-extension=adminpack", check=False)
    assert "cannot be allowed" in refused
    fleet.boreal("engines", "default", str(home), "--allow-extension=mine")
    fleet.boreal("create", "own", "--no-like-aurora", f"--locale={locales.DEFAULT}")
    builds = json.loads(fleet.boreal("engines", "--json"))
    defaults = [x for x in builds if x["default"] and x["version"].startswith("17.")]
    assert [each["clusters"] for each in defaults] == [["own"]]

    with pytest.raises(psycopg.NotSupportedError, match="boreal engines add"):
        fleet.query("create extension hll")  # Aurora offers it, and this build lacks it
    with fleet.connect(fleet.boreal("dsn", "--cluster=own").strip()) as own:
        assert own.execute(SORTED).fetchall() == [("Banana apple cherry",)]
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="--allow-extension"):
            own.execute("create extension other")
        own.execute("create function twice(text, text) returns int return 0")
        own.execute("create extension mine")  # its script's call would have matched that better
        assert own.execute("select twice(2, 2), twice('2', '2')").fetchall() == [(4, 0)]
