"""The first cluster in the namespace of deploy/k8s."""

from __future__ import annotations

import re
from typing import Final

from lab.command import run
from lab.deployments.containers import ContainerDeployment

KIND_CONTEXT: Final = "kind-boreal"
KIND_ENDPOINT: Final = "127.0.0.1:55432"
"""As in deploy/kind/cluster.yaml."""
_KILLED = 137
_RUNNING = (
    "{{range .items}}{{if not .metadata.deletionTimestamp}}{{$name := .metadata.name}}"
    "{{range .status.containerStatuses}}{{if .state.running}}{{$name}} {{end}}{{end}}{{end}}{{end}}"
)


class Kubernetes(ContainerDeployment):
    """Always uses an explicit context: kubectl's current one could be any cluster."""

    how_to_start = "deploy/kind/up.sh"

    def __init__(self, context: str, endpoint: str) -> None:
        super().__init__(f"kubernetes-{context}")
        self._kubectl = ("kubectl", f"--context={context}", "--namespace=boreal")
        self._endpoint = endpoint

    def containers(self, name: str) -> list[str]:
        """The pod of that name, or all pods of the StatefulSet or Deployment."""
        ours = "--selector=app.kubernetes.io/name=boreal"
        pods = run(*self._kubectl, "get", "pods", ours, f"--output=go-template={_RUNNING}").split()
        return [pod for pod in pods if re.fullmatch(rf"{name}(-\d+|-\w+-\w{{5}})?", pod)]

    def inside(self, container: str) -> tuple[str, ...]:
        """`kubectl exec`."""
        return (*self._kubectl, "exec", "--stdin", container, "--")

    def end(self, container: str, *, cleanly: bool) -> None:
        """Deletes the pod too: within one pod, the restart back-off grows with each crash."""
        if not cleanly:
            run(*self.signalling(container, "KILL"), also_good=_KILLED)
        run(*self._kubectl, "delete", "pod", container, f"--wait={str(cleanly).lower()}")

    def start(self, name: str) -> None:
        """Kubernetes restarts pods by itself."""

    def endpoint(self) -> str:
        """As given to the constructor."""
        return self._endpoint
