"""A cluster in containers, started with the repository's Makefile and compose file.

It has its own project, container prefix, ports, secrets and image, so it disturbs no running
cluster, and it leaves nothing behind. A traceback or panic in a container's log fails its fixture.
"""

from __future__ import annotations

import copy
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from boreal.engines.postgres.installation import client_program
from boreal.names import HOST
from boreal.urls import connection_string
from tests.deploy.docker_engine import compose, dead_proxy, docker, logged_crashes, run
from tests.deploy.image import REPOSITORY, make_command
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.command import BOREAL, run_boreal
from tests.support.ports import free_ports
from tests.support.services import unavailable
from tests.support.waiting import TIMEOUT_S, until

_UP_S = 240.0


class ComposedCluster:
    """A compose project under test."""

    def __init__(
        self, image: str, secrets: Path, variables: Mapping[str, str], system: str = ""
    ) -> None:
        self._system = system
        self._project = f"boreal-test-{os.getpid()}"
        self.prefix = f"bt{os.getpid()}-"
        self.secrets = secrets
        control, self._writer_port, self._reader_port, *others = free_ports(6)
        self.control = f"{HOST}:{control}"
        self.image = image
        self.crashes: set[str] = set()
        self.variables = {
            "BOREAL_IMAGE": self.image,
            "BOREAL_PREFIX": self.prefix,
            "BOREAL_SECRETS": str(secrets),
            "BOREAL_CONTROL_PORT": str(control),
            "BOREAL_WRITER_PORT": str(self._writer_port),
            "BOREAL_READER_PORT": str(self._reader_port),
            "BOREAL_PROMETHEUS_PORT": str(others[0]),
            "BOREAL_GRAFANA_PORT": str(others[1]),
            "BOREAL_AWS_PORT": str(others[2]),
            "COMPOSE_PROJECT_NAME": self._project,
            "BOREAL_ARCHIVE": "",  # never the archive of the developer's own fleet
            **variables,
        }

    def region(self, name: str) -> ComposedCluster:
        """One region of `make compose-global-up`, with this one's ports."""
        region = copy.copy(self)
        region._project, region.prefix = f"{self._project}-{name}", f"{self.prefix}{name}-"
        region.secrets = self.secrets / name
        return region

    # --- the whole -------------------------------------------------------------------------------

    def make_command(self, *arguments: str) -> list[str]:
        """`make` for this cluster, without building the image again. It needs `variables`."""
        options = ("--old-file=image", f"IMAGE={self.image}", f"SECRETS={self.secrets}")
        return make_command(*options, *arguments, system=self._system)

    def make(self, target: str, *arguments: str, timeout_s: float) -> str:
        """Run a target of the Makefile on this cluster."""
        self.note_crashes()  # the target may remove containers, and their logs with them
        command = self.make_command(target, *arguments)
        return run(command, timeout_s=timeout_s, environment=self.variables)

    def note_crashes(self) -> None:
        """Add the tracebacks and panics in its containers' logs to `crashes`."""
        names = docker("ps", "--all", f"--filter=name={self.prefix}", "--format={{.Names}}")
        self.crashes |= logged_crashes(*names.split())

    def up(self, *arguments: str) -> str:
        """`make compose-up`: returns what it printed when SQL is served."""
        return self.make("compose-up", *arguments, timeout_s=_UP_S)

    def down(self) -> None:
        """`make compose-down`, with everything that was stored."""
        self.make("compose-down", "ARGS=--volumes --timeout=10", timeout_s=_UP_S)

    def remove_volumes(self, *, but: str) -> None:
        """Delete what a stopped cluster has stored, except for one volume."""
        docker("volume", "rm", *self.volumes() - {f"{self._project}_{but}"})

    def volumes(self) -> set[str]:
        label = f"--filter=label=com.docker.compose.project={self._project}"
        return set(docker("volume", "ls", "--quiet", label).split())

    @contextmanager
    def foreign_container(self) -> Iterator[None]:
        """Within it a container that is not the project's is attached to one of its networks."""
        options = ("--detach", f"--network={self._project}_az-a", "--entrypoint=sleep")
        container = docker("run", *options, self.image, "600").split()[-1]
        try:
            yield
        finally:
            docker("rm", "--force", "--volumes", container)

    def runtime_containers(self) -> dict[str, str]:
        """The state of each container of the Docker runtime, by its name without the prefix."""
        label = f"--filter=label=boreal.project={self._project}"
        rows = docker("ps", "--all", label, "--format={{.Names}} {{.State}}").splitlines()
        return dict(row.removeprefix(self.prefix).split() for row in rows)

    @contextmanager
    def runtime_events(self) -> Iterator[Iterator[str]]:
        """Docker's events for the runtime's containers from now on, such as `start dev-db-1`."""
        command = [
            *("docker", "events", f"--since={time.time():.3f}"),
            f"--filter=label=boreal.project={self._project}",
            "--format={{.Action}} {{.Actor.Attributes.name}}",
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as events:
            try:
                yield (line.strip().replace(self.prefix, "") for line in events.stdout)
            finally:
                events.terminate()

    def logs(self) -> str:
        """The last of what each container logged."""
        program = compose() or []
        file = str(REPOSITORY / "deploy" / "docker-compose.yml")
        command = [
            *program,
            "--file",
            file,
            "--project-name",
            self._project,
            "logs",
            "--no-color",
            "--tail=30",
        ]
        return run(command, timeout_s=60, check=False, environment=self.variables)

    # --- one container ---------------------------------------------------------------------------

    def kill(self, *names: str) -> None:
        """`docker kill`, at the same moment."""
        docker("kill", *(self.prefix + name for name in names))

    def crash(self, *names: str) -> None:
        """End their processes from outside, at the same moment: Docker starts them again.

        Skips where the engine's processes are not this machine's, or another user's.
        """
        pids = [self.inspect(name)["State"]["Pid"] for name in names]
        if os.geteuid() != 0 or not all(Path(f"/proc/{pid}").exists() for pid in pids):
            unavailable("crashing a container's process takes root on the engine's machine")
        for pid in pids:
            os.kill(pid, signal.SIGKILL)

    def start(self, *names: str) -> None:
        """`docker start`."""
        docker("start", *(self.prefix + name for name in names))

    def restart(self, name: str) -> None:
        """`docker restart`."""
        docker("restart", self.prefix + name)

    def inspect(self, name: str) -> dict[str, Any]:
        """`docker inspect`."""
        (found,) = json.loads(docker("inspect", self.prefix + name))
        return dict(found)

    def disconnect(self, name: str, *zones: str) -> None:
        """Take a container off the networks of these zones."""
        for zone in zones:
            docker("network", "disconnect", f"{self._project}_az-{zone}", self.prefix + name)

    def connect_again(self, name: str, *zones: str) -> None:
        """Put it back, by hand: without the aliases that compose had given it."""
        for zone in zones:
            docker("network", "connect", f"{self._project}_az-{zone}", self.prefix + name)

    @contextmanager
    def unreachable(self, name: str, *others: str) -> Iterator[None]:
        """Within it packets between a container and these others are dropped, without a word.

        Skips where that cannot be done: it takes to be root on the engine's machine.
        """
        pid = self.inspect(name)["State"]["Pid"]
        if os.geteuid() != 0 or not (shutil.which("nsenter") and Path(f"/proc/{pid}").exists()):
            unavailable("dropping a container's packets takes root, nsenter and iptables")
        networks = [self.inspect(other)["NetworkSettings"]["Networks"] for other in others]
        addresses = [each["IPAddress"] for found in networks for each in found.values()]
        rules = [["INPUT", "-s", each] for each in addresses]
        rules += [["OUTPUT", "-d", each] for each in addresses]
        inside = ["nsenter", "--target", str(pid), "--net", "iptables", "-w"]
        for rule in rules:
            run([*inside, "-I", *rule, "-j", "DROP"], timeout_s=10)
        try:
            yield
        finally:
            for rule in rules:
                run([*inside, "-D", *rule, "-j", "DROP"], timeout_s=10)

    # --- from outside ----------------------------------------------------------------------------

    def boreal(self, *arguments: str, timeout_s: float = TIMEOUT_S) -> str:
        """`boreal --control ...`; its standard output."""
        where = (f"--tls-dir={self.secrets}/tls/boreal", "--control", self.control)
        variables = self.account().variables
        done = run_boreal(*where, *arguments, variables=variables, timeout_s=timeout_s)
        if done.returncode != 0:
            raise AssertionError(f"boreal {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def account(self) -> Account:
        """Somebody who sourced its `aws.env`."""
        return Account((self.secrets / "aws.env").read_text())

    def experiment(self, *arguments: str) -> str:
        """`boreal experiment run --against compose`; what it printed."""
        return run(
            [BOREAL, "experiment", "run", "--against=compose", *arguments],
            timeout_s=TIMEOUT_S,
            environment={"COMPOSE_PROJECT_NAME": self._project},
        )

    def status(self) -> dict[str, Any]:
        """`boreal status --json`."""
        found: dict[str, Any] = json.loads(self.boreal("status", "--json"))
        return found

    def node(self, name: str) -> dict[str, Any]:
        """A storage node's part of it."""
        (row,) = [row for row in self.status()["storage"] if row["name"] == name]
        return dict(row)

    def instance(self, name: str) -> dict[str, Any]:
        """An instance's part of it."""
        (row,) = [row for row in self.status()["compute"] if row["name"] == name]
        return dict(row)

    def writer(self) -> str:
        """The writer that serves, waited for."""

        def serving() -> str | None:
            found = self.status()
            rows = {row["name"]: row for row in found["compute"]}
            row = rows.get(found["writer"])
            serves = row and row["alive"] and row["role"] == "writer" and row["takes_clients"]
            return str(found["writer"]) if serves else None

        return until(serving, "a writer")

    # --- SQL -------------------------------------------------------------------------------------

    @property
    def dsn(self) -> str:
        """The writer endpoint, from this machine."""
        return self.dsn_at(self._writer_port)

    @property
    def reader_dsn(self) -> str:
        """The reader endpoint."""
        return self.dsn_at(self._reader_port)

    def dsn_at(self, port: int, engine: str = "postgres") -> str:
        """The connection string for a port of this machine."""
        password = (self.secrets / "master-password").read_text().strip()
        return connection_string(engine, HOST, port, password)

    def query(self, statement: str, dsn: str | None = None, **options: bool) -> list[tuple]:
        """`sql.query`; without a `dsn`, at the writer endpoint."""
        connect = partial(psycopg.connect, dsn or self.dsn, autocommit=True, connect_timeout=5)
        return sql.query(connect, statement, **options)

    def pgbench(self, *arguments: str) -> subprocess.Popen[str]:
        """Start pgbench at the writer endpoint."""
        return subprocess.Popen(
            [str(client_program("pgbench")), *arguments, self.dsn],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


@contextmanager
def composed_cluster(
    image: str, *arguments: str, system: str = "", **variables: str
) -> Iterator[ComposedCluster]:
    """A running cluster, removed with its data afterwards. `system` is what `uname` tells make."""
    with tempfile.TemporaryDirectory(prefix="boreal-secrets-") as secrets, dead_proxy() as proxy:
        cluster = ComposedCluster(image, Path(secrets), proxy | variables, system)
        try:
            cluster.up(*arguments)
            yield cluster
        finally:
            print(cluster.logs())
            cluster.down()
    assert not cluster.crashes, "\n".join(cluster.crashes)


@contextmanager
def composed_regions(
    image: str, system: str = ""
) -> Iterator[tuple[ComposedCluster, ComposedCluster]]:
    """The two regions of `make compose-global-up`. Removed afterwards."""
    with tempfile.TemporaryDirectory(prefix="boreal-secrets-") as secrets:
        both, other = (ComposedCluster(image, Path(secrets), {}, system) for _ in range(2))
        east, west = both.region("us-east-2"), other.region("us-west-2")
        second = [
            f"{name.replace('BOREAL_', 'BOREAL_SECOND_')}={port}"
            for name, port in other.variables.items()
            if name.endswith("_PORT")
        ]
        try:
            both.make("compose-global-up", *second, timeout_s=2 * _UP_S)
            yield east, west
        finally:
            print(east.logs(), west.logs())
            both.make("compose-global-down", "ARGS=--volumes --timeout=1", timeout_s=2 * _UP_S)
    assert not both.crashes, "\n".join(both.crashes)
