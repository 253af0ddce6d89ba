"""Goal: each example's command works in a copy of its committed files.

tests/deploy/test_compose_example.py has the one that needs Docker.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from boreal.local.ports import free_ports
from tests.e2e.local import local_cluster
from tests.support.examples import copied
from tests.support.opentofu import opentofu
from tests.support.services import needs

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def output_of(example, *command, **variables):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    with copied(example) as directory:
        done = subprocess.run(
            command,
            cwd=directory,
            env={**os.environ, "PATH": path, **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
    assert done.returncode == 0, done.stdout
    return done.stdout


@needs("npm", "curl")
def test_cdk():
    emulator, sql = map(str, sorted(free_ports(2)))  # the readers get the port after `sql`
    output = output_of("cdk", "./demo.sh", SQL_PORT=sql, EMULATOR_PORT=emulator)
    steps = (
        r"\nungranted: [^\n]*assumed-role/shop-ungranted\S+ is not authorized",
        '\npaused\ngranted: "8MB"',
        '\ninstances: 2\ngranted: "16MB"',
        "\nleft: main, and shop-final-",
    )
    assert re.search(".*".join(steps), output, re.DOTALL), output


@needs("npm")
def test_appsync():
    assert output_of("appsync", "python", "demo.py").count("""{"id":1,"text":"it's stored"}""") == 3


@needs("curl")
def test_failover():
    (port,) = free_ports(1)
    output = output_of("failover", "./demo.sh", "--scenario=failover", PORT=str(port))
    steps = ("cause: writes reach a reader", "recovered in 0 of 1", "recovered in 1 of 1")
    steps += ("stored twice: ", "recovered in 0 of 1", " 0 are stored twice", "recovered in 1 of 1")
    assert re.search(".*".join(steps), output, re.DOTALL), output


@pytest.fixture
def cluster():
    with local_cluster() as running:
        yield running


@pytest.mark.expects("failover")  # the writer may be destroyed first
def test_terraform(cluster, tmp_path):
    exports = cluster.boreal("aws-env")
    with copied("terraform") as files, opentofu(files / "main.tf", exports, tmp_path) as tofu:
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        readers = cluster.boreal("dsn", "--cluster=orders", "--reader").strip()
        shown = "select pg_is_in_recovery(), current_setting('rds.force_ssl')"
        assert cluster.query(shown, readers) == [(True, "on")]
        tofu("destroy", "-auto-approve")
    assert "orders" not in cluster.boreal("clusters")
