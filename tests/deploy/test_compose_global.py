"""Goal: two regions in containers replicate, switch over and fail over through one network that
only their replicators share.

Method: `make compose-global-up`, and writes at the second region's global endpoint. The fault is
`docker network disconnect`.
"""

from functools import partial

import pytest

from boreal.model.loopback import Hosts
from boreal.names import HOST
from tests.deploy.composed import composed_regions
from tests.deploy.docker_engine import docker
from tests.deploy.manual import example, run_commands
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module")
def regions(image):
    with composed_regions(image) as running:
        yield running


def wan_of(region):
    networks = region.inspect("replicator")["NetworkSettings"]["Networks"]
    (wan,) = [name for name in networks if name.endswith("_wan")]
    return wan


def global_dsn(region):
    dsn = region.dsn.replace(HOST, Hosts().global_writer)
    return f"{dsn}?sslmode=verify-full&sslrootcert={region.secrets.parent / 'regions.crt'}"


def await_rows(region, count):
    question = "select count(*) from items"
    read = partial(region.query, question, region.reader_dsn, across_restarts=True)
    until(lambda: read() == [(count,)], f"{count} rows")


def test_only_the_replicators_share_a_network(regions):
    names = "--format={{range .Containers}}{{.Name}} {{end}}"
    members = docker("network", "inspect", names, wan_of(regions[0])).split()
    assert sorted(members) == [f"{region.prefix}replicator" for region in regions]


def test_writes_follow_a_switchover_and_a_failover(regions):
    east, west = regions
    west.query("create table items (n int)", global_dsn(west))
    _up, source, status, switchover, *_ = example("boreal global switchover")
    secrets = {"deploy/secrets/us-west-2": str(west.secrets)}
    run_commands(west, [source, status, switchover], secrets)
    east.query("insert into items values (1)", global_dsn(east))
    await_rows(east, 1)

    wan = wan_of(west)
    docker("network", "disconnect", wan, f"{west.prefix}replicator")
    east.boreal("global", "failover", "--allow-data-loss")
    east.query("insert into items values (2)", global_dsn(east))
    docker("network", "connect", wan, f"{west.prefix}replicator")
    await_rows(west, 2)
    west.query("insert into items values (3)", global_dsn(west))
    await_rows(east, 3)
