"""Goal: a verb gets its parameters also from instances that no runtime started, as in Compose.

Method: the test starts a fleet's processes itself, and the control plane without `--launch`.
"""

import asyncio

import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.required_parameters import for_blue_green
from boreal.errors import Unreachable
from boreal.local.command_lines import command_line
from boreal.local.processes import LocalProcesses
from boreal.names import CONTROL
from boreal.operations.prepare import prepare_config
from boreal.operations.reporter import Silent
from boreal.operations.required_parameters import provide
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import UpOptions
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.waiting import until


def instances(cluster, state):
    """The names of the instances whose field `state` is true; none without a control plane."""
    try:
        return {each.name for each in cluster.entry().state.instances if getattr(each, state)}
    except Unreachable:
        return set()


@pytest.mark.expects("restart")
@pytest.mark.parametrize(
    ("engine", "kind", "has_parameter"),
    [
        (POSTGRES, LocalCluster, "select current_setting('wal_level') = 'logical'"),
        pytest.param(MYSQL, MysqlCluster, "select @@log_bin", marks=pytest.mark.long),
    ],
    ids=[POSTGRES, MYSQL],
)
def test_their_agents_restart_the_servers(engine, kind, has_parameter):
    with fleet_directory() as directory:
        cluster, processes = kind(directory), LocalProcesses(directory)
        options = UpOptions(
            data_dir=directory,
            server=ServerOptions(engine=engine),
            readers=2,
            postgres_port=cluster.port,
        )
        config = prepare_config(options, processes, Silent())
        for name in (CONTROL, *config.fleet.storage_names, *config.instance_names):
            processes.start(name, [x for x in command_line(config, name) if "--launch" not in x])
        until(lambda: len(instances(cluster, "serving")) == 3, "all instances")
        assert all(each.external for each in cluster.entry().spec.instances)
        writer, (reader, stopped) = cluster.writer_name(), cluster.reader_names()
        processes.stop(stopped)
        until(lambda: stopped not in instances(cluster, "alive"), "the reader's end")
        cluster.query("create table kept as select 7 as id", cluster.dsn_of(writer))
        assert cluster.query(has_parameter, cluster.dsn_of(writer)) == [(False,)]

        asyncio.run(provide(config, for_blue_green, lambda _question: True, Silent()))

        assert cluster.entry().state.writer == writer
        assert cluster.query(has_parameter, cluster.dsn_of(writer)) == [(True,)]
        assert cluster.query("select id from kept", cluster.dsn_of(reader)) == [(7,)]
        asyncio.run(
            provide(config, for_blue_green, pytest.fail, Silent())
        )  # nothing is left to ask
