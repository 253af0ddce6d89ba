"""The cluster of deploy/docker-compose.yml."""

from __future__ import annotations

from boreal.names import ENDPOINTS
from lab.command import run
from lab.deployments.containers import ContainerDeployment


class Compose(ContainerDeployment):
    """Finds containers by project label, so that others with the same name are never hit."""

    how_to_start = "`make compose-up`"

    def __init__(self, project: str) -> None:
        super().__init__(f"compose-{project}")
        self._project = project

    def containers(self, name: str, *options: str) -> list[str]:
        """Excludes clones, which are one-off containers of db-1's service."""
        labels = (f"project={self._project}", f"service={name}", "oneoff=False")
        filters = (f"--filter=label=com.docker.compose.{label}" for label in labels)
        return run("docker", "ps", "--quiet", *filters, *options).split()

    def inside(self, container: str) -> tuple[str, ...]:
        """`docker exec`."""
        return ("docker", "exec", "--interactive", container)

    def end(self, container: str, *, cleanly: bool) -> None:
        """The container stays down until `start`."""
        run("docker", "stop" if cleanly else "kill", container)

    def start(self, name: str) -> None:
        """Does nothing if the cluster has been removed."""
        for container in self.containers(name, "--all"):
            run("docker", "start", container)

    def endpoint(self) -> str:
        """The published port."""
        return run("docker", "port", self.one_of(ENDPOINTS), "5432").split()[0]
