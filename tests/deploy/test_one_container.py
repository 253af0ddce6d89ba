"""Goal: the image alone is a whole fleet, by the root's compose file and by Testcontainers.

Method: clients run on the host and use only the published ports.
"""

import os
import re
import shlex
import sys
from contextlib import closing
from functools import partial
from pathlib import Path
from urllib.request import HTTPCookieProcessor, build_opener

import psycopg
import pytest
from botocore.exceptions import ClientError

from boreal.local import aws
from boreal.local.ports import is_free
from tests.deploy.docker_engine import compose, docker, logged_crashes, run
from tests.deploy.image import REPOSITORY
from tests.deploy.reported_endpoints import CREATE_USER, ReportedEndpoints
from tests.e2e.mysql.cluster import query as mysql_query
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.failover_example import check_failover
from tests.support.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.in_order, pytest.mark.timeout(900, func_only=True)]

_PORTS = 16


class Stack:
    """The root's compose file, under a project and at ports of its own."""

    def __init__(self, image):
        # Above those that the kernel and the fleet choose for themselves.
        starts = range(61_000, 65_000, _PORTS)
        self.port = next(at for at in starts if all(map(is_free, range(at, at + _PORTS))))
        self.project = f"boreal-test-one-{os.getpid()}"
        self.file = "compose.yaml"
        self.variables = {
            "COMPOSE_PROJECT_NAME": self.project,
            "COMPOSE_HTTP_TIMEOUT": "300",
            "BOREAL_IMAGE": image,
            # Not those of the developer's shell or .env.
            **{f"BOREAL_{name}": "" for name in ("ENGINE", "READERS", "CAPACITY", "ADVERTISE")},
            "BOREAL_WRITER_PORT": str(self.port),
            "BOREAL_LAST_PORT": str(self.port + _PORTS - 7),
            "BOREAL_REHEARSAL_PORT": str(self.port + _PORTS - 8),
            "BOREAL_STALE_DNS": "1h",
            "BOREAL_INSTANCE_PORTS": f"{self.port + _PORTS - 6}-{self.port + _PORTS - 4}",
            "BOREAL_HEALTH_PORT": str(self.port + _PORTS - 3),
            "BOREAL_AWS_PORT": str(self.port + _PORTS - 2),
            "BOREAL_CONSOLE_PORT": str(self.port + _PORTS - 1),
        }

    def compose(self, *arguments):
        command = [*compose(), f"--file={REPOSITORY / self.file}", *arguments]
        return run(command, timeout_s=TIMEOUT_S, environment=self.variables)

    def up(self):
        self.compose("up", "--detach")
        label = f"--filter=label=com.docker.compose.project={self.project}"
        self.container = docker("ps", "--all", "--quiet", label).strip()
        await_healthy(self.container)

    def reported_endpoints(self, rds, directory):
        docker("cp", f"{self.container}:/var/lib/boreal/data/tls/ca.crt", str(directory))
        return ReportedEndpoints(rds, "main", directory / "ca.crt")

    def boreal(self, *arguments):
        return docker("exec", self.container, "boreal", *arguments).strip()


def state(container, field):
    return docker("inspect", f"--format={{{{.State.{field}}}}}", container).strip()


def await_healthy(container):
    until(lambda: state(container, "Health.Status") != "starting", "the health check")
    assert state(container, "Health.Status") == "healthy", docker("logs", container)


def query(dsn, statement):
    return sql.query(partial(psycopg.connect, dsn, autocommit=True), statement)


@pytest.fixture(scope="class")
def stack(image):
    stack = Stack(image)
    try:
        stack.up()
        yield stack
        assert not logged_crashes(stack.container)
    finally:
        stack.compose("down", "--volumes")


@pytest.fixture(scope="class")
def tour(stack):
    """The output of the README's tour, which adds a reader and kills the writer."""
    readme = (REPOSITORY / "README.md").read_text()
    _activate, *commands = re.findall(r"```console\n(.*?)```", readme, re.DOTALL)[1].splitlines()
    program = shlex.quote(str(Path(sys.executable).with_name("aws")))
    script = (
        f'boreal() {{ docker exec {stack.container} boreal "$@"; }}',
        f'aws() {{ {program} --endpoint-url "${{AWS_ENDPOINT_URL:?}}" "$@"; }}',
        "export AWS_EC2_METADATA_DISABLED=true",
        *(line.removeprefix("$ ") for line in commands),
    )
    return run(["bash", "-e", "-c", "\n".join(script)], timeout_s=600)


class TestCompose:
    """A class, so that its container is gone before the next test starts one."""

    def test_the_consoles_link_logs_in_and_the_log_has_no_password(self, stack):
        link = until(lambda: re.search(r"http://\S+/login\S+", docker("logs", stack.container)))[0]
        browser = build_opener(HTTPCookieProcessor())
        browser.open(link, timeout=TIMEOUT_S).close()
        with browser.open(link.partition("login")[0], timeout=TIMEOUT_S) as page:
            assert b"nicegui" in page.read()
        password = psycopg.conninfo.conninfo_to_dict(stack.boreal("dsn"))["password"]
        assert password not in docker("logs", stack.container)
        assert set(re.findall(r"-> (\S+):", docker("port", stack.container))) == {"127.0.0.1"}

    def test_the_readmes_tour(self, stack, tour):
        assert '"DBClusterIdentifier": "dev"' in tour
        for where in ((), ("--reader",), ("--cluster=dev",)):
            assert query(stack.boreal("dsn", *where), "select id from orders") == [(42,)]
        stack.boreal("drop", "dev", "--yes")

    @pytest.mark.long
    @pytest.mark.usefixtures("tour")
    def test_the_rehearsal_port_stays_with_the_writer_that_the_tour_killed(self, stack):
        port = stack.variables["BOREAL_REHEARSAL_PORT"]
        dsn = psycopg.conninfo.make_conninfo(stack.boreal("dsn"), port=port)
        who = "select aurora_db_instance_identifier(), pg_is_in_recovery()"
        assert query(dsn, who) == [("db-1", True)]

    @pytest.mark.long
    @pytest.mark.usefixtures("tour")
    def test_the_aws_api_reports_only_what_the_host_reaches(self, stack, tmp_path):
        query(stack.boreal("dsn"), CREATE_USER["postgres"])
        with closing(Account(stack.boreal("aws-env")).client("rds")) as rds:
            endpoints = stack.reported_endpoints(rds, tmp_path)
            assert endpoints.instances() == {"main-db-1": "db-1", "main-db-2": "db-2"}
            assert endpoints.server_at(endpoints.described["ReaderEndpoint"], stack.port)
            with pytest.raises(ClientError, match=r"compose\.host\.yaml"):
                endpoints.check("db-1", "db-2")
        dsn = stack.boreal("dsn", "--instance=db-2")
        assert query(dsn, "select aurora_db_instance_identifier()") == [("db-2",)]

    @pytest.mark.long
    def test_a_cluster_of_the_aws_api_serves_the_host(self, stack):
        names = {"DBClusterIdentifier": "shop", "Engine": "aurora-postgresql"}
        with closing(Account(stack.boreal("aws-env")).client("rds")) as rds:
            rds.create_db_cluster(**names, MasterUsername="ann", MasterUserPassword="a-password")
            rds.create_db_instance(**names, DBInstanceIdentifier="a", DBInstanceClass="db.r5.large")
            rds.get_waiter("db_instance_available").wait(
                DBInstanceIdentifier="a", WaiterConfig={"Delay": 1, "MaxAttempts": int(TIMEOUT_S)}
            )
            (shop,) = rds.describe_db_clusters(DBClusterIdentifier="shop")["DBClusters"]
            (only,) = rds.describe_db_instances(DBInstanceIdentifier="a")["DBInstances"]
        assert only["Endpoint"]["Address"] == shop["ReaderEndpoint"] == shop["Endpoint"]
        assert stack.port < shop["Port"] < int(stack.variables["BOREAL_LAST_PORT"])
        dsn = f"postgresql://ann:a-password@{shop['Endpoint']}:{shop['Port']}/postgres"
        assert query(dsn, "select current_user") == [("ann",)]
        stack.boreal("drop", "shop", "--yes")

    def test_a_second_container_leaves_the_volume_alone(self, stack, image):
        said = docker("run", "--rm", f"--volumes-from={stack.container}", image, check=False)
        assert "another `boreal serve` uses" in said

    def test_data_and_secrets_outlive_a_killed_container(self, stack):
        dsn, keys = stack.boreal("dsn"), stack.boreal("aws-env")
        query(dsn, "create table kept as select 7 n")
        docker("rm", "--force", stack.container)
        stack.up()
        assert query(dsn, "select n from kept") == [(7,)]
        assert stack.boreal("aws-env") == keys

    @pytest.mark.long
    @pytest.mark.usefixtures("tour")
    def test_the_hosts_network_has_every_endpoint(self, stack, tmp_path):
        docker("rm", "--force", stack.container)
        stack.file = "compose.host.yaml"
        stack.up()
        stack.boreal("wait", "--readers=1")
        with closing(Account(stack.boreal("aws-env")).client("rds")) as rds:
            endpoints = stack.reported_endpoints(rds, tmp_path)
            endpoints.check("db-1", "db-2")
            assert endpoints.server_at(endpoints.described["ReaderEndpoint"], stack.port)

    @pytest.mark.long
    def test_it_stops_cleanly(self, stack):
        stack.compose("stop")
        assert state(stack.container, "ExitCode") == "0"


@pytest.mark.long
def test_a_pool_at_the_rehearsal_port_stays_at_the_former_writer(image):
    stack = Stack(image)
    stack.variables |= {"BOREAL_READERS": "1", "BOREAL_STALE_DNS": "5s"}
    try:
        stack.up()
        stack.boreal("wait", "--readers=1")
        port = stack.variables["BOREAL_REHEARSAL_PORT"]
        url = stack.boreal("dsn").replace(f":{stack.port}/", f":{port}/")
        check_failover(url, lambda: stack.boreal("failover"))
    finally:
        stack.compose("down", "--volumes")


@pytest.mark.long
def test_the_lab_runs_a_file_of_the_host_and_leaves_the_reports_to_its_owner(image, tmp_path):
    (tmp_path / "mine.yaml").write_text(
        "duration: 5s\nworkloads: {ledger: {rate: 100}}\nexpectations: [nothing-lost]\n"
    )
    if os.geteuid() == 0:
        os.chown(tmp_path, 4321, 4321)  # an id without an account in the image
    stack = Stack(image)
    stack.variables["PWD"] = str(tmp_path)
    try:
        stack.compose("run", "--rm", "-T", "lab", "experiment", "run", "mine.yaml")
    finally:
        stack.compose("down", "--volumes")
    assert (tmp_path / "lab-results/mine-1.html").stat().st_uid == tmp_path.stat().st_uid


@pytest.mark.long
def test_testcontainers_runs_mysql_with_given_secrets(image, monkeypatch):
    monkeypatch.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")  # its image needs a registry
    from testcontainers.core.container import DockerContainer

    variables = {
        "BOREAL_ENGINE": "mysql",
        "BOREAL_ADVERTISE": "db.example",
        "BOREAL_MASTER_PASSWORD": "a-password",
        "BOREAL_ACCESS_KEY_ID": "test",
        "BOREAL_SECRET_ACCESS_KEY": "secret",
    }
    container = DockerContainer(image, env=variables)
    container.ports = dict.fromkeys(("54320", "7300"), ("127.0.0.1", None))
    with container:
        name = container.get_wrapped_container().id
        await_healthy(name)
        writer, api = (docker("port", name, port).strip() for port in ("54320", "7300"))
        assert mysql_query(f"mysql://boreal:a-password@{writer}/boreal", "select 6 * 7") == [(42,)]
        account = Account(aws.exports(aws.environment(f"http://{api}", "test", "secret")))
        with closing(account.client("rds")) as rds:
            (main,) = rds.describe_db_clusters()["DBClusters"]
        assert (main["Endpoint"], main["Engine"]) == ("db.example", "aurora-mysql")
