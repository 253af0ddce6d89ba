"""Goal: the command keeps a cluster's engine, and refuses what belongs to the other one.

Method: the verbs run against a cluster directory without processes.
"""

import json
from dataclasses import replace

import pytest

from boreal.local import allocation, cluster
from boreal.local.processes import LocalProcesses
from boreal.operations.prepare import prepare_config
from boreal.operations.reporter import Silent
from boreal.operations.up_options import BuildOptions, UpOptions
from tests.support.cli.kit import boreal
from tests.support.mysql_server import mysql_binaries


@pytest.mark.parametrize(
    ("engine", "arguments", "remedy"),
    [
        ("mysql", ["psql"], "use `boreal mysql --data-dir"),
        ("mysql", ["pg_dump"], "or `boreal mysqldump --data-dir"),
        ("postgres", ["mysql"], "use `boreal psql --data-dir"),
        ("mysql", ["up", "--engine=postgres"], "its engine cannot be changed"),
        ("postgres", ["up", "--engine=mysql"], "its engine cannot be changed"),
        ("mysql", ["up", "--setting=work_mem=1MB"], "work_mem"),
        ("mysql", ["up", "--mysql=/nowhere"], "there is no MySQL in /nowhere"),
    ],
)
def test_what_is_for_the_other_engine_is_refused(config, engine, arguments, remedy):
    replace(config, engine=engine).save()
    result = boreal(config.data_dir, *arguments)
    assert result.exit_code == 2
    assert remedy in result.output
    assert not LocalProcesses(config.data_dir).names()


def test_each_cluster_of_a_fleet_has_its_own_engine(config):
    shop = allocation.another(config, "shop", engine="mysql")
    shop.data_dir.mkdir(parents=True)
    shop.save()
    assert boreal(config.data_dir, "dsn").output.startswith("postgresql://")
    assert boreal(config.data_dir, "dsn", "--cluster=shop").output.startswith(
        f"mysql://boreal:{config.fleet.master_password}@127.0.0.1:{shop.postgres_port}/boreal"
    )


def test_a_cluster_file_of_an_earlier_release_is_postgres(config):
    path = config.data_dir / "cluster.json"
    content = json.loads(path.read_text())
    del content["engine"], content["mysql"]
    path.write_text(json.dumps(content))
    assert cluster.load(config.data_dir).engine == "postgres"


def test_a_mysql_cluster_needs_no_download_of_postgres(config, tmp_path, use_cache):
    home = str(mysql_binaries().home)
    use_cache(tmp_path)
    replace(config, engine="mysql").save()
    options = UpOptions(data_dir=config.data_dir, builds=BuildOptions(mysql=home))
    assert prepare_config(options, LocalProcesses(config.data_dir), Silent()).fleet.mysql == home
    assert not list(tmp_path.iterdir())
