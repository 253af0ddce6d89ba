"""Goal: every pod of deploy/k8s works as closed as its manifest makes it: no root, no writable root
file system, no capabilities, keys that only its group reads; and together they are a database.

Method: Docker runs each pod as rendered (tests/deploy/pods_in_docker.py), and its probes are sent.
Scheduler, claims, Services and NetworkPolicies have no part in this.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from boreal.names import HOST
from tests.deploy.manifests import Pod
from tests.deploy.monitored import check_monitoring, token_of_a_new_user
from tests.deploy.pods_in_docker import PodsInDocker, pods_in_docker
from tests.support.aws_account import Account
from tests.support.command import BOREAL
from tests.support.services import needs_root
from tests.support.waiting import TIMEOUT_S, until

# Only root can make files as the kubelet makes those of Secrets.
pytestmark = [needs_root, pytest.mark.timeout(900, func_only=True)]

_CONNECT_TIMEOUT_S = 40
"""More than the endpoints let a connection wait for a writer."""


@pytest.fixture(scope="module")
def scratch(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("pods")


@pytest.fixture(scope="module")
def pods(image: str, scratch: Path) -> Iterator[PodsInDocker]:
    with pods_in_docker(image, scratch) as running:
        yield running


@contextmanager
def session(pods: PodsInDocker, endpoint: str, scratch: Path) -> Iterator[psycopg.Connection]:
    """One that insists on TLS and on the certificate's name."""
    secrets = scratch / "k8s" / "overlays" / "kind" / "secrets"
    with psycopg.connect(
        host="localhost",
        port=pods.port(pods.manifests.one("endpoints"), endpoint),
        dbname="postgres",
        user="boreal",
        password=(secrets / "master-password").read_text().strip(),
        sslmode="verify-full",
        sslrootcert=str(secrets / "ca.crt"),
        connect_timeout=_CONNECT_TIMEOUT_S,
        autocommit=True,
    ) as connection:
        yield connection


def writer(pods: PodsInDocker) -> Pod:
    control = pods.manifests.one("control")

    def writers() -> list[str]:
        said = pods.run(control, "boreal", "--control=127.0.0.1:7000", "status", "--json")
        return json.loads(said)["endpoints"]["writer"]["instances"]

    (name,) = until(writers, "a writer that reports")
    return next(pod for pod in pods.pods if pod.name == name)


def test_pods_answer_all_their_probes(pods: PodsInDocker) -> None:
    for pod in pods.pods:
        assert all(pods.succeeds(pod, probe) for probe in pod.probes), pod.name


@pytest.mark.long
def test_nothing_outside_the_volumes_can_be_written(pods: PodsInDocker) -> None:
    for pod in {each.component: each for each in pods.pods}.values():
        assert pods.run(pod, "id", "-u") == "10001"
        answer = pods.run(pod, "touch", "/var/lib/boreal/touched", check=False)
        assert "Read-only file system" in answer, pod.name


def test_commits_survive_their_writer(pods: PodsInDocker, scratch: Path) -> None:
    with session(pods, "writer", scratch) as connection:
        connection.execute("CREATE TABLE kept (number int)")
        connection.execute("INSERT INTO kept SELECT generate_series(1, 1000)")
    first = writer(pods)
    pods.kill(first)
    with session(pods, "writer", scratch) as connection:  # waits for the next one
        connection.execute("INSERT INTO kept VALUES (1001)")
        assert connection.execute("SELECT count(*) FROM kept").fetchone() == (1001,)
    assert writer(pods).name != first.name
    pods.restart(first)
    pods.wait_ready(first)

    def readers_see_it() -> bool:
        with session(pods, "reader", scratch) as connection:
            # The writer answers until the endpoints have a route to a reader.
            found = connection.execute("SELECT pg_is_in_recovery(), count(*) FROM kept")
            return found.fetchone() == (True, 1001)

    until(readers_see_it, "a reader to have all of it")


def from_outside(pods: PodsInDocker, scratch: Path) -> tuple[Account, Callable[..., str]]:
    """AWS's tools and `boreal`, as through `kubectl port-forward`."""
    secrets, one = scratch / "k8s" / "overlays" / "kind" / "secrets", pods.manifests.one
    account = Account((secrets / "aws.env").read_text())
    account.variables["AWS_ENDPOINT_URL"] = f"https://localhost:{pods.port(one('aws'), 'https')}"
    control = f"--control={HOST}:{pods.port(one('control'), 'control')}"

    def boreal(*arguments: str) -> str:
        command = [BOREAL, control, f"--tls-dir={secrets / 'control'}", *arguments]
        variables = os.environ | account.variables
        return subprocess.check_output(command, env=variables, text=True, timeout=TIMEOUT_S)

    return account, boreal


@pytest.mark.long
def test_the_warehouse_replicates(pods: PodsInDocker, scratch: Path) -> None:
    _, boreal = from_outside(pods, scratch)
    with session(pods, "writer", scratch) as connection:
        connection.execute("CREATE TABLE sums (id int PRIMARY KEY); INSERT INTO sums VALUES (7)")
    boreal("integration", "create", "--filter=include: postgres.public.sums", "--yes")
    assert boreal("warehouse", "sql", "--csv", "select id from sums") == "id\n7\n"
    boreal("integration", "drop", "--yes")


@pytest.mark.long
def test_they_are_monitored(pods: PodsInDocker, scratch: Path) -> None:
    account, boreal = from_outside(pods, scratch)
    with session(pods, "writer", scratch) as connection:
        check_monitoring(account, "postgres", boreal, connection.execute)
        connection.execute("create role jane login; grant rds_iam to jane")
    token = token_of_a_new_user(account, "jane")
    port = pods.port(pods.manifests.one("endpoints"), "writer")
    with psycopg.connect(
        host=HOST, port=port, dbname="postgres", user="jane", password=token
    ) as own:
        assert own.execute("select session_user::text").fetchone() == ("jane",)


@pytest.mark.long
def test_storage_is_scaled_by_its_replicas(pods: PodsInDocker, scratch: Path) -> None:
    _, boreal = from_outside(pods, scratch)
    drained = pods.manifests.one("storage")
    (added,) = pods.scale(drained.workload, 7)
    assert added.zone == drained.zone
    boreal("storage", "drain", drained.name)
    members = {each["name"] for each in json.loads(boreal("status", "--json"))["storage"]}
    assert members == {f"sn-{n}" for n in range(2, 8)}
    pods.wait_ready(drained, added)  # or the disruption budget would block every update
    with session(pods, "writer", scratch) as connection:
        connection.execute("CREATE TABLE scaled ()")
