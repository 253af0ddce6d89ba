"""Goal: the Compose stack needs only Docker, make, a POSIX shell and 127.0.0.1, as on macOS.

Method: the scripts are parsed and searched. A stack runs from `bare_host`, whose `uname` says
Darwin. Linux has the other loopback addresses all the same, so Docker is asked what it publishes.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError

from boreal.names import HOST
from tests.deploy.bare_host import search_path
from tests.deploy.compose.stack import add_reader, await_reader, described
from tests.deploy.composed import composed_cluster, composed_regions
from tests.deploy.docker_engine import compose, docker, run
from tests.deploy.image import REPOSITORY, make_command
from tests.deploy.manifests import DEPLOY
from tests.deploy.manual import example, run_commands
from tests.support.waiting import until

_SCRIPTS = sorted([*DEPLOY.glob("*.sh"), *DEPLOY.glob("k8s/*.sh")])
_UNPORTABLE = re.compile(
    r"\b(bash|flock|pipefail|realpath|declare|xargs|sed -i|readlink -f|od .*-w)\b|^ *local "
    r"|\b(chmod|cp|grep|head|mkdir|mv|od|sort|tr) --\w|(?<!entrypoint )\bstat -|\[\[|\{\w+\.\.\w+\}"
)
"""Parts of bash, of Linux and of GNU's tools that a POSIX shell's parser accepts."""


def unportable(text):
    lines = [line for line in text.splitlines() if not line.lstrip().startswith("#")]
    return [line for line in lines if _UNPORTABLE.search(line)]


@pytest.mark.parametrize("script", _SCRIPTS, ids=lambda script: script.name)
def test_a_script_is_portable(script):
    text = script.read_text()
    assert text.startswith("#!/bin/sh\n")
    subprocess.run([shutil.which("dash") or "sh", "-n", script], check=True, timeout=60)
    assert unportable(text) == []


def test_the_container_targets_install_nothing_and_are_portable():
    targets = ("secrets", "compose-up", "compose-clone", "compose-down")
    recipes = run(make_command("--dry-run", "RUNTIME=docker", *targets), timeout_s=60)
    assert "BUILDX_NO_DEFAULT_ATTESTATIONS=1 docker build" in recipes  # or the image's id changes
    assert "venv" not in recipes
    assert unportable(recipes) == []


def published_hosts(prefix):
    rows = docker("ps", f"--filter=name={prefix}", "--format={{.Ports}}")
    return set(re.findall(r"([\d.]+):[\d-]+->", rows))


@pytest.fixture(scope="class")
def stack(image):
    with composed_cluster(image, system="Darwin", BOREAL_LIKE_AURORA="0") as running:
        yield running
        rehearsal = ("run", "--detach", "--no-deps", f"--name={running.prefix}rehearsal")
        command = [*compose(), f"--file={DEPLOY}/docker-compose.yml", *rehearsal, "endpoints"]
        run(command, timeout_s=120, environment=running.variables)
    assert docker("ps", "--all", "--quiet", f"--filter=name={running.prefix}") == ""
    assert running.volumes() == set()


@pytest.mark.long
@pytest.mark.timeout(900, func_only=True)
class TestOnMacos:
    def test_both_endpoints_serve_at_one_address(self, stack):
        assert published_hosts(stack.prefix) == {HOST}
        assert stack.query("select pg_is_in_recovery()") == [(False,)]
        await_reader(stack, stack.boreal("dsn", "--reader").strip())
        assert {each.stat().st_uid for each in stack.secrets.rglob("*")} == {os.getuid()}

    def test_the_manuals_commands_run_in_a_container(self, stack):
        script = f"PATH={search_path()}; shopt -s expand_aliases"
        commands = example("alias boreal=")
        said = run_commands(stack, [script, *commands], {"$PWD": str(REPOSITORY)})
        assert f"writer {stack.writer()}" in said
        assert '"DBClusterIdentifier": "main"' in said
        assert "PostgreSQL 17" in said

    def test_a_second_start_recreates_nothing(self, stack):
        listing = ("ps", "--quiet", f"--filter=name={stack.prefix}")
        before = docker(*listing)
        run_commands(stack, example("BOREAL_LIKE_AURORA=0"))
        assert docker(*listing) == before
        assert stack.query("show boreal.like_aurora") == [("off",)]

    def test_the_aws_api_offers_no_other_address(self, stack):
        rds = stack.account().client("rds")
        assert described(rds, "main")["Endpoint"] == HOST
        answers = (rds.describe_db_clusters(), rds.describe_db_instances())
        assert set(re.findall(r"\b127(?:\.\d+){3}", str(answers))) == {HOST}
        with pytest.raises(ClientError, match="BOREAL_ADDRESSES=all"):
            rds.create_db_cluster_endpoint(
                DBClusterIdentifier="main", DBClusterEndpointIdentifier="own", EndpointType="ANY"
            )

    def test_a_clone_has_its_readers_at_the_next_port(self, stack):
        stack.up("RUNTIME=docker")
        stack.query("create table cloned as select 7 as n")
        stack.boreal("clone", "dev")
        add_reader(stack, "dev", "dev-reader")
        port = described(stack.account().client("rds"), "dev")["Port"]
        rows = stack.query("select n, pg_is_in_recovery() from cloned", stack.dsn_at(port))
        assert rows == [(7, False)]
        await_reader(stack, stack.dsn_at(port + 1))
        psql = f"{DEPLOY}/exec.sh psql --host {stack.prefix}dev-endpoints --port 5433 -At"
        assert run_commands(stack, [f"{psql} -c 'select pg_is_in_recovery()'"]) == "t\n"
        assert urlsplit(stack.boreal("dsn", "--cluster=dev", "--reader").strip()).port == port + 1
        assert published_hosts(stack.prefix) == {HOST}


@pytest.mark.long
@pytest.mark.timeout(900, func_only=True)
def test_two_regions_switch_over_at_one_address(image):
    with composed_regions(image, system="Darwin") as (east, west):
        assert published_hosts(east.prefix) == published_hosts(west.prefix) == {HOST}
        east.query("create table items as select 1 as n")
        in_west = f'. "{west.secrets}/env"; "{DEPLOY}/exec.sh" boreal global'
        bare = {"PATH": search_path()}
        run(["/bin/sh", "-ec", f"{in_west} switchover"], timeout_s=300, environment=bare)
        west.query("insert into items values (2)")
        count = "select count(*) from items"
        until(lambda: east.query(count, east.reader_dsn, across_restarts=True) == [(2,)], "2 rows")
        assert "127.0.16" not in east.boreal("global", "status", "--json")
