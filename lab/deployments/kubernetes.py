"""Runs experiments on the first cluster in the Kubernetes namespace of deploy/k8s."""

from __future__ import annotations

import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.local.ports import free_ports, is_free
from boreal.names import HOST
from lab.deployments.command import run
from lab.deployments.containers import SQL_PORT, ContainerDeployment
from lab.deployments.exec_session import ContainerShell

KIND_CONTEXT: Final = "kind-boreal"
KIND_ENDPOINT: Final = "127.0.0.1:55432"
"""The writer endpoint of the kind cluster, as deploy/kind/cluster.yaml publishes it."""
_FORWARD_TIMEOUT_S = 30.0
_FORWARD_POLL_S = 1.0
_RUNNING = (
    "{{range .items}}{{if not .metadata.deletionTimestamp}}{{$name := .metadata.name}}"
    "{{range .status.containerStatuses}}{{if .state.running}}{{$name}} {{end}}{{end}}{{end}}{{end}}"
)


class Kubernetes(ContainerDeployment):
    """A cluster on Kubernetes.

    The context is explicit, as kubectl's current one could be any cluster.
    """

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
        """Return the `kubectl exec` prefix that runs a command in the pod."""
        return (*self._kubectl, "exec", "--stdin", container, "--")

    def end(self, shell: ContainerShell, *, cleanly: bool) -> None:
        """Stop or kill a pod's processes, and delete the pod, whose restart back-off would grow
        otherwise.
        """
        if not cleanly:
            shell.send("kill -KILL -1")  # the shell ends with the container, and may not answer
        run(*self._kubectl, "delete", "pod", shell.container, f"--wait={str(cleanly).lower()}")

    def start(self, name: str) -> None:
        """Do nothing, because Kubernetes restarts pods by itself."""

    def endpoint(self) -> str:
        """Return the HOST:PORT of the writer endpoint that was given to the constructor."""
        return self._endpoint

    @contextmanager
    def sql_address(self, shell: ContainerShell) -> Iterator[str]:
        """Forward a local port to an instance's pod, and yield its address.

        NetworkPolicies do not apply.
        """
        (port,), over = free_ports(1), threading.Event()
        forwarding = threading.Thread(target=self._forward, args=(shell.container, port, over))
        forwarding.start()
        try:
            wait_until(
                lambda: not is_free(port, HOST),
                timeout_s=_FORWARD_TIMEOUT_S,
                otherwise=lambda: ProcessFailed(
                    f"`kubectl port-forward {shell.container} {SQL_PORT}` fails; run it to see why"
                ),
            )
            yield f"{HOST}:{port}"
        finally:
            over.set()
            forwarding.join()

    def _forward(self, pod: str, port: int, over: threading.Event) -> None:
        """Keep `kubectl port-forward` running until `over` is set.

        It exits whenever the pod refuses or resets a connection.
        """
        command = (*self._kubectl, "port-forward", f"--address={HOST}", pod, f"{port}:{SQL_PORT}")
        silent = subprocess.DEVNULL
        while not over.is_set():
            with subprocess.Popen(command, stdin=silent, stdout=silent, stderr=silent) as kubectl:
                while kubectl.poll() is None and not over.is_set():
                    over.wait(_FORWARD_POLL_S)
                kubectl.kill()
