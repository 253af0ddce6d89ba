"""Programs that stay attached to a container, because `docker exec` and `kubectl exec` are slow."""

from __future__ import annotations

import json
import os
import select
import shlex
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from boreal.errors import ProcessFailed
from boreal.system.takeover import DIRECTORY_NAME, SUPERVISOR
from lab.deployments.command import TIMEOUT_S

_CLOSE_S: Final = 5.0
_OLD_IMAGE: Final = "Is its image as new as this command? `make image` builds it"
_FUNCTIONS: Final = rf"""
dir=${{TMPDIR:-/tmp}}/{DIRECTORY_NAME}
retry() {{
    local end=$((SECONDS + {TIMEOUT_S - 30:.0f}))
    until "$@" 2>/dev/null; do ((SECONDS < end)) || return; sleep 0.3; done
}}
passes() {{
    {{ printf 'GET %s HTTP/1.0\r\n\r\n' "$1" >&0; read -r -t 10 reply; }} \
        <>/dev/tcp/127.0.0.1/${{BOREAL_METRICS_PORT:-9101}} && [[ $reply == *' 200 '* ]]
}}
has_supervisor() {{
    python3 -c 'from importlib.util import find_spec; exit(not find_spec("{SUPERVISOR}"))'
}}
take_over() {{
    mkdir -m 700 "$dir" && mkfifo "$dir"/requests "$dir"/replies &&
        exec 3<>"$dir"/requests 4<>"$dir"/replies && retry passes /alive && kill -USR2 1
}}
ask() {{ printf '%s\n' "$1" >&3; read -r -t "$2" reply <&4; printf '%s\n' "$reply"; }}
is_released() {{ ! grep -qs '[{SUPERVISOR[0]}]{SUPERVISOR[1:]}' /proc/[0-9]*/cmdline; }}
release() {{ exec 3>&- 4>&-; rm -f "$dir"/requests; retry is_released && rm -rf "$dir"; }}
true"""
"""The bash functions that each container's shell defines.

Process 1 is dumb-init, which passes a signal on to the service.
"""


class ExecSession:
    """A program in a container that answers each request with a line. Thread-safe.

    It exits at the end of its input, and so also if the lab is killed.
    """

    def __init__(self, name: str, command: Sequence[str]) -> None:
        """Start `command`, which runs the program in the container of the process `name`."""
        self.name = name
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,  # kubectl reports each container that a fault has ended
            start_new_session=True,
        )

    @property
    def is_open(self) -> bool:
        """Whether the program still runs. It is False once the container is known to have ended."""
        return self._process.poll() is None

    def send(self, request: str) -> None:
        """Send a request without waiting for an answer."""
        if self._process.stdin and self.is_open:
            with suppress(BrokenPipeError):  # no answer will come
                os.write(self._process.stdin.fileno(), request.encode() + b"\n")

    def exchange(self, request: str, within_s: float = TIMEOUT_S) -> str:
        """Send a request, and return the answer. Raises ProcessFailed."""
        output, line = self._process.stdout, b""
        with self._lock:
            self.send(request)
            if output and self.is_open and select.select([output], [], [], within_s)[0]:
                line = output.readline()
            if not line.endswith(b"\n") or line.isspace():
                self._process.kill()  # a late answer would be mistaken for the next one
                self._process.wait()
                raise ProcessFailed(
                    f"the container of {self.name} does not answer. Has it ended, or are you not "
                    f"allowed to run commands in it? {_OLD_IMAGE}"
                )
        return line.decode().strip()

    def close(self) -> None:
        """End the program. Idempotent."""
        with self._process:
            if self.is_open:
                with suppress(subprocess.TimeoutExpired):
                    self._process.communicate(timeout=_CLOSE_S)  # closes its input
                self._process.kill()


class ContainerShell(ExecSession):
    """A bash in a service's container: it sends signals, and talks to lab.faults.supervisor."""

    def __init__(self, name: str, container: str, inside: Sequence[str]) -> None:
        """Start bash through `inside`, the prefix that runs a command there.

        Raises ProcessFailed.
        """
        super().__init__(name, (*inside, "bash"))
        self.container = container
        self._run(_FUNCTIONS, "has no usable bash")

    def signal_all(self, signal: str) -> None:
        """Signal every process in the container but its init and this shell."""
        self._run(f"kill -{signal} -1", "has no process to signal")

    def take_over(self) -> None:
        """Stop the container's service, and have the lab's supervisor start in its place."""
        self._run("has_supervisor", f"lacks the lab's supervisor. {_OLD_IMAGE}")
        self._run(
            "take_over",
            "cannot be prepared for faults: its service is down, /tmp is read-only, or another "
            "experiment has used it. See its log, and try again",
        )

    def ask(self, method: str, *arguments: object, within_s: float = TIMEOUT_S) -> Any:
        """Call a method of the container's `Supervisor`, and return its result.

        Raises ProcessFailed.
        """
        request = shlex.quote(json.dumps([method, *arguments]))
        reply = json.loads(self.exchange(f"ask {request} {within_s:.0f}", within_s))
        if "error" in reply:
            raise ProcessFailed(f"the lab's supervisor of {self.name} failed: {reply['error']}")
        return reply["answer"]

    def release(self) -> None:
        """End the lab's supervisor in the container, if there is one, even if another shell started
        it.
        """
        self._run("release", "still runs the lab's supervisor; restart it")

    def await_ready(self) -> None:
        """Wait until the service passes its readiness probe."""
        self._run("retry passes /ready", "did not become ready; see its log")

    def _run(self, script: str, failure: str) -> None:
        if self.exchange(f"{script}; echo $?") != "0":
            raise ProcessFailed(f"the container of {self.name} {failure}")
