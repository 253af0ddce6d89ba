"""Goal: `boreal rehearse` follows the user's set-up: its cluster, login, secret and proxy.

Method: in the temporary fleet, `--setup` creates a cluster through the AWS API, as Terraform would.
"""

import json
import shlex
import subprocess
import sys

import pytest

from tests.support.command import BOREAL
from tests.support.lab import orders_server, shop_stack
from tests.support.lab.rehearsals import application_port
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S

STACK = shlex.join((sys.executable, shop_stack.__file__))
MIGRATE = shlex.join((sys.executable, orders_server.__file__, "0", "set-up"))

pytestmark = [
    needs("curl"),
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.parametrize("engine", ["postgresql", "mysql"]),
]


def _rehearse(directory, source, setups, *scenarios):
    port = application_port()
    command = (
        *(BOREAL, "rehearse", "--json", f"--report-dir={directory}", "--rate=5", "--within=2min"),
        f"--check=curl -fsS --noproxy '*' 127.0.0.1:{port}/$BOREAL_CHECK_ID",
        *("--stored-ids=select id from orders", "--stale-dns=1s", "--check-timeout=30s"),
        *(f"--setup={each}" for each in setups),
        *(f"--scenario={each}" for each in scenarios),
        *("--", sys.executable, shop_stack.__file__, "serve", str(port), source),
    )
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=12 * TIMEOUT_S, check=False
    )
    assert "the scenarios run on shop" in done.stderr, done.stderr
    return {each["scenario"]: each for each in json.loads(done.stdout)}


def test_an_application_finds_the_created_cluster_in_its_secret(tmp_path, engine):
    setups = (f"{STACK} create {engine} 1", f"{STACK} store && {MIGRATE}")
    found = _rehearse(tmp_path, "secret", setups, "failover", "reboot")
    assert "the cluster has no reader" in found["failover"]["summary"]
    assert (found["reboot"]["holds"], found["reboot"]["pinning"]) == ("passed", None), found
    output = (tmp_path / "rehearse-reboot.application.log").read_text()
    assert "@shop.cluster-boreal." in output
    assert shop_stack.PASSWORD not in output


def test_an_application_goes_through_the_proxy(tmp_path, engine):
    port = application_port()
    setups = (f"{STACK} create {engine} 2", f"{STACK} store && {STACK} proxy {engine} {port}")
    found = _rehearse(tmp_path, "url", (*setups, MIGRATE), "failover")["failover"]
    assert found["holds"] == "passed", found
    pinning = found["pinning"]
    assert 0 < pinning["pinned"] <= pinning["sessions"]
    # Only the first such statement counts, and on MySQL `lab.sessions` sends one of its own.
    statement = "set sql_select_limit = ?" if engine == "mysql" else "set shop.key = ?"
    assert pinning["statements"][0]["statement"] == statement
    output = (tmp_path / "rehearse-failover.application.log").read_text()
    assert f"://{shop_stack.USER}:" in output
    assert f":{port}/{shop_stack.DATABASE}" in output
