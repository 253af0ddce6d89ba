"""Goal: `make compose-up` gives a complete, unprivileged cluster that admits only its clients.

Method: `boreal --control`, `docker inspect` and SQL, before any other test has changed the stack.
"""

from __future__ import annotations

from functools import partial

import psycopg

from tests.deploy.compose.stack import (
    INSTANCES,
    NODES,
    Running,
)
from tests.deploy.docker_engine import DEAD_PROXY, docker, run
from tests.deploy.image import REPOSITORY
from tests.support.command import BOREAL
from tests.support.waiting import until


def test_containers_register_by_themselves(running: Running) -> None:
    found = running.cluster.status()
    assert found["data_dir"] is None
    assert {(row["name"], row["zone"]) for row in found["storage"]} == set(
        zip(NODES, "aabbcc", strict=True)
    )
    assert {row["name"] for row in found["compute"]} == set(INSTANCES)
    assert f"writer {running.cluster.writer()}" in running.cluster.boreal("status")
    kinds = {line.split()[2] for line in running.cluster.boreal("events").splitlines()}
    assert "volume" in kinds


def test_what_is_to_last_is_on_volumes_and_nothing_else(running: Running) -> None:
    def mounts(name: str) -> dict[str, str]:
        return {
            mount["Destination"]: mount["Type"] for mount in running.cluster.inspect(name)["Mounts"]
        }

    for name in (*NODES, "control", "aws", "replicator", "warehouse"):
        assert mounts(name)["/var/lib/boreal/data"] == "volume"
    for name in INSTANCES:
        assert "/var/lib/boreal/data" not in mounts(name)


def test_nothing_runs_as_root(running: Running) -> None:
    """Each health check begins as Docker's `runc init`, which is root until it changes its user."""

    def is_unprivileged(name: str) -> bool:
        _, *rows = docker("top", running.cluster.prefix + name, "-o", "pid,uid").splitlines()
        return {row.split()[1] for row in rows} == {"10001"}

    for name in ("control", "endpoints", "aws", "replicator", "warehouse", NODES[0], INSTANCES[0]):
        until(partial(is_unprivileged, name), f"only processes of user 10001 in {name}")


def test_clients_may_insist_on_tls(running: Running) -> None:
    authority = running.cluster.secrets / "tls" / "ca.crt"
    for dsn in (running.cluster.dsn, running.cluster.reader_dsn):
        with psycopg.connect(dsn, sslmode="verify-full", sslrootcert=str(authority)) as session:
            assert session.pgconn.ssl_in_use
            assert session.execute("select 1").fetchone() == (1,)


def test_a_stranger_is_refused(running: Running) -> None:
    """On a port that is open to this machine, without a certificate."""
    done = run(
        [BOREAL, "--insecure", "--control", running.cluster.control, "status"],
        timeout_s=60,
        check=False,
    )
    assert "no control plane answers" in done


def test_the_image_has_extensions(running: Running) -> None:
    with psycopg.connect(running.cluster.dsn, autocommit=True) as session:
        for name in ("pg_stat_statements", "pgcrypto", "vector"):
            session.execute(f"create extension {name}".encode())
        assert session.execute("select count(*) > 0 from pg_stat_statements").fetchone() == (True,)
    assert {tuple(row["missing_extensions"]) for row in running.cluster.status()["compute"]} == {()}


def test_connections_are_handed_over(running: Running) -> None:
    """PostgreSQL knows the client's address, not the endpoints'."""
    ((address, port),) = running.cluster.query(
        "select host(inet_client_addr()), inet_server_port() from pg_stat_activity limit 1"
    )
    endpoints = running.cluster.inspect("endpoints")["NetworkSettings"]["Networks"].values()
    assert address in {network["Gateway"] for network in endpoints}
    assert port == 5432


def test_the_containers_do_not_use_dockers_proxy(running: Running) -> None:
    stack = {"BOREAL_STACK": running.cluster.variables["COMPOSE_PROJECT_NAME"]}
    inside = partial(run, timeout_s=60, environment=stack)
    script = str(REPOSITORY / "deploy" / "exec.sh")
    assert DEAD_PROXY in inside([script, "printenv", "https_proxy"])
    assert '"main"' in inside([script, "aws", "rds", "describe-db-clusters"])
