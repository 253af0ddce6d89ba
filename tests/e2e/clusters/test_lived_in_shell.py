"""Goal: Boreal works in the shell of someone who already uses Aurora, and reaches only itself.

Method: the README's tour, the Data API and a rehearsal run in `lived_in_shell`, on a fleet of each
engine. Afterwards neither the user's servers nor their proxy may have been asked anything.
"""

import json
import shlex
import sys

import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.mysql import installation as mysql_installation
from boreal.engines.postgres import installation as postgres_installation
from boreal.local.ports import free_ports
from tests.e2e.local import fleet_directory
from tests.support.lab import client_server
from tests.support.lived_in_shell import lived_in_shell
from tests.support.manual import readme_tour
from tests.support.services import needs

pytestmark = pytest.mark.expects("restart", "failover")

IDENTIFIER = "shopstack-databaseb269d8bb-x1y2z3a4b5c6"
"""As long as those that the CDK makes."""
CLIENTS = {POSTGRES: "boreal psql -c", MYSQL: "boreal mysql -e"}


@pytest.fixture(scope="module")
def home_shell(tmp_path_factory):
    with lived_in_shell(tmp_path_factory.mktemp("home")) as shell:
        (shell.home / ".venv").symlink_to(sys.prefix)
        yield shell


@pytest.fixture(scope="module", params=[POSTGRES, MYSQL])
def engine(request, home_shell):
    before = home_shell.visits()
    with fleet_directory() as directory:
        home_shell.variables["BOREAL_DATA_DIR"] = str(directory)
        home_shell.run(f"boreal up --engine={request.param} --port={free_ports(1)[0]}")
        assert home_shell.visits() == before
        yield request.param


@pytest.fixture
def shell(home_shell, engine):
    before = home_shell.visits()
    yield home_shell
    assert home_shell.visits() == before


@needs("curl")
def test_the_users_own_clients_reach_the_users_servers(home_shell):
    before = home_shell.visits()
    psql = postgres_installation.client_program("psql")
    mysql = mysql_installation.client_program("mysql")
    home_shell.run(f"{psql} -l || {mysql} -e 'do 1' || curl -s 127.0.0.1:1")
    assert (home_shell.visits() - before).keys() == {"postgres", "mysql", "proxy"}


def test_the_readmes_tour(shell, engine):
    printed = shell.run(readme_tour().replace(CLIENTS[POSTGRES], CLIENTS[engine]))
    assert '"DBClusterIdentifier": "main"' in printed
    assert "42" in shell.run(f"{CLIENTS[engine]} 'select id from orders'; boreal drop dev --yes")


def test_the_users_display_settings_apply(shell, engine):
    query, shown = {
        POSTGRES: ("select timestamptz '2024-03-04 12:00Z'", "04/03/2024 07:00:00 EST"),
        MYSQL: ("select 1 as vertical", "vertical: 1"),
    }[engine]
    assert shown in shell.run(f'{CLIENTS[engine]} "{query}"')


@needs("curl")
def test_a_rehearsal_of_a_client_that_reads_the_users_settings(shell, engine):
    shell.run(f"{CLIENTS[engine]} 'create table visits (n int)'; boreal add-reader")
    client = {
        POSTGRES: lambda: (postgres_installation.client_program("psql"), "-c"),
        MYSQL: lambda: (mysql_installation.client_program("mysql"), "boreal", "-e"),
    }[engine]()
    (port,) = free_ports(1)
    server = (
        sys.executable,
        client_server.__file__,
        port,
        *client,
        "insert into visits values (1)",
    )
    (outcome,) = json.loads(
        shell.run(
            f"boreal rehearse --check 'curl -fsS 127.0.0.1:{port}' --cluster=main --json "
            f"--scenario=failover --stale-dns=1s --within=2min -- {shlex.join(map(str, server))}"
        )
    )
    assert outcome["holds"] == "passed", outcome


@pytest.mark.long
def test_the_data_api_of_a_cluster_with_a_long_identifier(shell, engine):
    kind, moment = {
        POSTGRES: ("aurora-postgresql", "timestamptz '2024-03-04 12:00Z'"),
        MYSQL: ("aurora-mysql", "timestamp '2024-03-04 12:00:00'"),
    }[engine]
    printed = shell.run(
        f"""eval "$(boreal aws-env)"
        cluster="--db-cluster-identifier {IDENTIFIER} --engine {kind}"
        aws rds create-db-cluster $cluster --master-username app --manage-master-user-password \\
            --enable-http-endpoint --output text \\
            --query 'DBCluster.[DBClusterArn, MasterUserSecret.SecretArn]' >arns
        aws rds create-db-instance $cluster --db-instance-identifier writer \\
            --db-instance-class db.r6g.large >/dev/null
        while aws rds describe-db-instances --db-instance-identifier writer >state &&
            grep -q '"DBInstanceStatus": "creating"' state; do :; done
        read -r arn secret <arns
        aws rds-data execute-statement --resource-arn "$arn" --secret-arn "$secret" \\
            --sql "select {moment}" --query 'records[0][0].stringValue' --output text"""
    )
    assert printed == "2024-03-04 12:00:00\n"
