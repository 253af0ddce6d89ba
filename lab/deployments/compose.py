"""Runs experiments on the Docker Compose cluster of deploy/docker-compose.yml."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from boreal.errors import BadUsage
from boreal.names import ENDPOINTS, FIRST
from lab.deployments.command import run
from lab.deployments.containers import SQL_PORT, ContainerDeployment
from lab.deployments.exec_session import ContainerShell

_CONNECT_S = 10.0


def default_project() -> str:
    """Return the Compose project name of `make compose-up`: `boreal` for a stack of release
    1.1.0.
    """
    labels = (f"com.docker.compose.{label}" for label in ("project=boreal", "service=control"))
    found = run("docker", "ps", "--all", "--quiet", *(f"--filter=label={it}" for it in labels))
    return "boreal" if found.strip() else "boreal-stack"


class Compose(ContainerDeployment):
    """A cluster in Docker Compose.

    Containers are found by project label, so that others with the same name are never hit.
    """

    how_to_start = "`make compose-up`"

    def __init__(self, project: str) -> None:
        super().__init__(f"compose-{project}")
        self._project = project

    def containers(self, name: str, *options: str) -> list[str]:
        """Return the ids of a process's containers, whether Compose or the Docker runtime started
        them.

        Excludes the clones of `make compose-clone`, which are one-off containers of db-1's service.
        """

        def labelled(owner: str, *labels: str) -> list[str]:
            project = f"project={self._project}"
            filters = (f"--filter=label={owner}.{label}" for label in (project, *labels))
            return run("docker", "ps", "--quiet", *filters, *options).split()

        return labelled("com.docker.compose", f"service={name}", "oneoff=False") or labelled(
            "boreal", f"cluster={FIRST}", f"name={name}"
        )

    def inside(self, container: str) -> tuple[str, ...]:
        """Return the `docker exec` prefix that runs a command in the container."""
        return ("docker", "exec", "--interactive", container)

    def end(self, shell: ContainerShell, *, cleanly: bool) -> None:
        """Stop or kill the shell's container, which stays down until `start`."""
        run("docker", "stop" if cleanly else "kill", shell.container)

    def start(self, name: str) -> None:
        """Start a process's containers again. It does nothing if the cluster has been removed."""
        for container in self.containers(name, "--all"):
            run("docker", "start", container)

    def endpoint(self) -> str:
        """Return the HOST:PORT at which Docker publishes the writer endpoint."""
        return run("docker", "port", self.one_of(ENDPOINTS), str(SQL_PORT)).split()[0]

    @contextmanager
    def sql_address(self, shell: ContainerShell) -> Iterator[str]:
        """Yield the HOST:PORT of an instance's container on Docker's network.

        Raises BadUsage if it is unreachable, as when Docker runs on another or a virtual machine.
        """
        host = shell.ask("addresses")[0]
        try:
            socket.create_connection((host, SQL_PORT), _CONNECT_S).close()
        except OSError as error:
            raise BadUsage(
                f"a workload connects to each instance, and {shell.name} at {host} is out of "
                f"reach: {error}. Run the lab on the Docker engine's host, or without --against"
            ) from error
        yield f"{host}:{SQL_PORT}"
