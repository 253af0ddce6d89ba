"""The first cluster in the namespace of deploy/k8s."""

from __future__ import annotations

import re
from typing import Final

from lab.command import run
from lab.deployments.containers import ContainerDeployment

KIND_CONTEXT: Final = "kind-boreal"
KIND_ENDPOINT: Final = "127.0.0.1:55432"
"""Those of deploy/kind/cluster.yaml."""
_KILLED = 137
_RUNNING = (
    "{{range .items}}{{if not .metadata.deletionTimestamp}}{{$name := .metadata.name}}"
    "{{range .status.containerStatuses}}{{if .state.running}}{{$name}} {{end}}{{end}}{{end}}{{end}}"
)


class Kubernetes(ContainerDeployment):
    """Always by a context that was named: kubectl's current one may be anybody's cluster."""

    how_to_start = "deploy/kind/up.sh"

    def __init__(self, context: str, endpoint: str) -> None:
        super().__init__(f"kubernetes-{context}")
        self._kubectl = ("kubectl", f"--context={context}", "--namespace=boreal")
        self._endpoint = endpoint

    def containers(self, name: str) -> list[str]:
        """The pod of that name, or all of the StatefulSet or the Deployment."""
        ours = "--selector=app.kubernetes.io/name=boreal"
        pods = run(*self._kubectl, "get", "pods", ours, f"--output=go-template={_RUNNING}").split()
        return [pod for pod in pods if re.fullmatch(rf"{name}(-\d+|-\w+-\w{{5}})?", pod)]

    def inside(self, container: str) -> tuple[str, ...]:
        """`kubectl exec`."""
        return (*self._kubectl, "exec", "--stdin", container, "--")

    def end(self, container: str, *, cleanly: bool) -> None:
        """The pod goes, too: in the same one a container is started later after each crash."""
        if not cleanly:
            run(*self.signalling(container, "KILL"), also_good=_KILLED)
        run(*self._kubectl, "delete", "pod", container, f"--wait={str(cleanly).lower()}")

    def start(self, name: str) -> None:
        """Kubernetes has done so."""

    def endpoint(self) -> str:
        """As it was told."""
        return self._endpoint
