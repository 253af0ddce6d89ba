"""`python -m bench.proxy`: RDS Proxy beside PgBouncer and the cluster's endpoint, in one run.

Both pools have 20 connections, multiplex transactions and log clients in by SCRAM. The three take
turns at each load, and a figure is the median of the rounds. PgBouncer must be installed.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Any

import click
import psutil
import psycopg

from bench import load
from bench.application import aws_client, create_role
from bench.harness import (
    command_errors,
    dir_option,
    fresh_cluster,
    log,
    results_option,
    write_result,
)
from bench.load import Target
from bench.systems import Boreal
from boreal.client.aws import AwsClient
from boreal.concurrency.waiting import wait_until
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BadUsage, ProcessFailed
from boreal.local.ports import accepts, free_ports
from boreal.names import FIRST, HOST, is_proxy
from boreal.system.files import allow_open_files

_CONNECTIONS = 20
_MAX_CONNECTIONS = 200
_POOLS = ("proxy", "pgbouncer")
_LOADS = {
    # A time limit would include the logins of 200 clients, which take seconds.
    "select": (("--client=16", "--time={seconds}"), (*_POOLS, "endpoint")),
    "select, 200 clients": (("--client=200", "--transactions=100"), _POOLS),
    "connect": (("--client=8", "--connect", "--time={seconds}"), (*_POOLS, "endpoint", "md5")),
}
"""The pgbench options and the targets of each load. `md5` is a proxy whose clients skip SCRAM."""
_GRACE_S = 120
_PGBOUNCER = """\
[databases]
* = host={target.host} port={target.port}
[pgbouncer]
listen_addr = {host}
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {directory}/users
pool_mode = transaction
default_pool_size = {connections}
max_client_conn = 20000
log_connections = 0
log_disconnections = 0
server_tls_sslmode = {sslmode}
client_tls_sslmode = {sslmode}
client_tls_cert_file = {directory}/server.crt
client_tls_key_file = {directory}/server.key
"""


def _create_proxy(client: AwsClient, target: Target, role: str, method: str) -> Target:
    login = json.dumps({"username": target.user, "password": target.password})
    name = method.replace("_", "-")
    secret = client.call("secretsmanager", "create_secret", Name=name, SecretString=login)
    rds = partial(client.call, "rds", DBProxyName=name)
    made = rds(
        "create_db_proxy",
        EngineFamily="POSTGRESQL",
        Auth=[{"SecretArn": secret["ARN"], "ClientPasswordAuthType": method}],
        RoleArn=role,
        VpcSubnetIds=["a", "b"],
    )
    percent = 100 * _CONNECTIONS // _MAX_CONNECTIONS
    pool = {"MaxConnectionsPercent": percent, "MaxIdleConnectionsPercent": percent}
    rds("modify_db_proxy_target_group", TargetGroupName="default", ConnectionPoolConfig=pool)
    rds("register_db_proxy_targets", DBClusterIdentifiers=[FIRST])
    return replace(target, host=made["DBProxy"]["Endpoint"], port=5432)


@contextmanager
def _pgbouncer(
    engine: PostgresBinaries, boreal: Boreal, sslmode: str
) -> Iterator[tuple[Target, psutil.Process]]:
    program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        raise BadUsage("PgBouncer is missing; on Debian, run `apt-get install pgbouncer`")
    target, directory, (port,) = (
        boreal.target,
        boreal.directory.with_name("pgbouncer"),
        free_ports(1),
    )
    shutil.copytree(boreal.directory / "tls" / "proxy", directory)
    (directory / "users").write_text(f'"{target.user}" "{target.password}"\n')
    settings = {"host": HOST, "port": port, "connections": _CONNECTIONS, "sslmode": sslmode}
    (directory / "ini").write_text(
        _PGBOUNCER.format(target=target, directory=directory, **settings)
    )
    for path in (directory, *directory.iterdir()):
        engine.account.own(path)
    command = (program, "--quiet", str(directory / "ini"))
    with subprocess.Popen(command, **engine.account.popen_arguments()) as process:
        try:
            failed = ProcessFailed("PgBouncer does not listen")
            wait_until(partial(accepts, port), timeout_s=_GRACE_S, otherwise=lambda: failed)
            yield replace(target, port=port), psutil.Process(process.pid)
        finally:
            process.kill()


def _rates(
    engine: PostgresBinaries, targets: Mapping[str, Target], plan: Mapping[str, Any]
) -> dict[str, dict[str, list[float]]]:
    """Transactions a second in each round, by load and by target."""
    found: dict[str, dict[str, list[float]]] = {name: {} for name in _LOADS}
    for name, (options, sides) in [*_LOADS.items()] * plan["rounds"]:
        arguments = (
            "--no-vacuum",
            "--select-only",
            "--jobs=2",
            *(x.format(**plan) for x in options),
        )
        for side in sides:
            dsn = f"dbname={targets[side].database} sslmode={plan['sslmode']}"
            output = load.pgbench(
                engine, targets[side], (*arguments, dsn), plan["seconds"] + _GRACE_S
            )
            found[name].setdefault(side, []).append(load.parse_summary(output).tps)
        log(f"{name}: " + ", ".join(f"{side} {its[-1]:.0f}" for side, its in found[name].items()))
    return found


def _compared(sides: Mapping[str, list[float]]) -> Iterator[str]:
    """Yield the proxy's median rate, and its ratios to the other targets within each round, as
    text.
    """
    yield f"{median(sides['proxy']):.0f} a second"
    for ours, theirs in (("proxy", "pgbouncer"), ("proxy", "endpoint"), ("md5", "endpoint")):
        if ours in sides and theirs in sides:
            ratios = sorted(map(truediv, sides[ours], sides[theirs], strict=False))
            yield f"{ours} {median(ratios):.2f} × {theirs} ({ratios[0]:.2f} to {ratios[-1]:.2f})"


def _memory_mib(target: Target, process: psutil.Process, clients: int, sslmode: str) -> float:
    """Return a pool's resident memory with `clients` connected, each of which has run a
    statement.
    """
    with ExitStack() as stack, ThreadPoolExecutor(2 * _CONNECTIONS) as threads:

        def add_client(_: int) -> None:
            connection = psycopg.connect(target.dsn, autocommit=True, sslmode=sslmode)
            stack.enter_context(closing(connection)).execute("select count(*) from pgbench_tellers")

        list(threads.map(add_client, range(clients)))
        return process.memory_info().rss / 2**20


@click.command(context_settings={"show_default": True})
@click.option("--seconds", default=3, type=click.IntRange(1), help="Duration of each turn.")
@click.option("--rounds", default=5, type=click.IntRange(1))
@click.option(
    "--clients",
    default=5000,
    type=click.IntRange(1),
    help="Clients that are connected while memory is measured.",
)
@click.option("--sslmode", default="disable", type=click.Choice(("disable", "require")))
@dir_option
@results_option
def main(directory: Path, results: Path, **plan: Any) -> None:
    """Measure on a temporary cluster, and write a JSON file."""
    allow_open_files()
    options = ["--readers=0", f"--setting=max_connections={_MAX_CONNECTIONS}"]
    with command_errors(), ExitStack() as stack:
        engine, boreal, metadata = stack.enter_context(fresh_cluster(directory, options))
        load.fill(engine, boreal.target, 2, _GRACE_S)
        client = stack.enter_context(aws_client(boreal))
        role = create_role(client, "secretsmanager:GetSecretValue")
        proxy = _create_proxy(client, boreal.target, role, "POSTGRES_SCRAM_SHA_256")
        (child,) = (psutil.Process(pid) for name, pid in boreal.pids().items() if is_proxy(name))
        with_md5 = _create_proxy(client, boreal.target, role, "POSTGRES_MD5")
        bouncer, process = stack.enter_context(_pgbouncer(engine, boreal, plan["sslmode"]))
        boreal.settle()
        rates = _rates(
            engine,
            {"proxy": proxy, "pgbouncer": bouncer, "endpoint": boreal.target, "md5": with_md5},
            plan,
        )
        measure = partial(_memory_mib, clients=plan["clients"], sslmode=plan["sslmode"])
        memory = {"proxy": measure(proxy, child), "pgbouncer": measure(bouncer, process)}
        found = {**metadata, "plan": plan, "tps": rates, "memory_mib": memory}
        path = write_result(results, "proxy", found)
    for name, sides in rates.items():
        print(f"{name}: {', '.join(_compared(sides))}")
    print(
        f"{plan['clients']} clients: "
        + ", ".join(f"{x} {mib:.0f} MiB" for x, mib in memory.items())
    )
    print(f"Written to {path}")


if __name__ == "__main__":
    main()
