"""A fork server, which saves each local process half a second of imports and shares their memory.

The control plane forks it before it has a thread. It imports all programs, and for each request at
`run/forks` forks a daemon as detach.py does.

If it is absent, busy or out of date, the program is executed as usual.
"""

from __future__ import annotations

import ctypes
import importlib
import json
import os
import runpy
import signal
import socket
import sys
import time
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NoReturn

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.local import detach
from boreal.local.cluster import fleet_of
from boreal.local.process_record import look
from boreal.names import CONTROL
from boreal.observability.process_title import retitle
from boreal.system.memory import freeze_objects
from boreal.system.socket_paths import ShortPaths
from boreal_launcher import AS_MODULE

PROGRAMS: Final = ("storage_node", "compute_node", "control_plane.endpoints")
"""The modules that the fork server can run."""
_PR_SET_PDEATHSIG = 1
_GREETING = b"+"
_REFUSAL = b"-"
_GREETED_S = 0.5
"""How long to wait for the fork server's greeting. Beyond that, an exec is faster."""
_READY_S = 5.0
_ANSWERED_S = 30.0
_MAX_REQUEST = 1 << 20
_OF_THE_INTERPRETER = ("PYTHON", "LD_", "MALLOC_", "GLIBC_")
"""Variables that take effect at process start, so a fork keeps its parent's values."""


def _socket_path(directory: Path) -> Path:
    return fleet_of(directory) / "run" / "forks"


# --- the client ----------------------------------------------------------------------------------


def is_there(directory: Path) -> bool:
    """Whether the fleet's fork server accepts connections."""
    try:
        _connect(directory).close()
    except OSError:
        return False
    return True


def await_ready(fleet: Path) -> None:
    """Wait a moment for the fleet's fork server, if its control plane runs."""
    timeout = LoadAwareTimeout(_READY_S)
    while look(fleet, CONTROL).alive and not (is_there(fleet) or timeout.is_over()):
        time.sleep(0.02)


def start(
    directory: Path,
    program: Sequence[str],
    environment: Mapping[str, str],
    *,
    lock: int,
    detach_args: tuple[str, str, str],
) -> str | None:
    """Have the fork server run `program` detached in `directory`; return its pid or an error text.

    None means that it was not started, and may be executed instead. Raises OSError if the server
    ended or was paused meanwhile. `detach_args` are RECORD, REST and LOG of detach.py.
    """
    if not any(tuple(program[: len(AS_MODULE) + 1]) == (*AS_MODULE, each) for each in PROGRAMS):
        return None
    request = {
        "program": program,
        "directory": str(directory),
        "environment": {**environment},
        "detach_args": detach_args,
    }
    try:
        server = _connect(directory)
    except OSError:
        return None
    with server:
        server.settimeout(stretched_s(_GREETED_S))
        try:
            if server.recv(1) != _GREETING:
                return None
        except OSError:
            return None
        server.settimeout(stretched_s(_ANSWERED_S))
        socket.send_fds(server, [_GREETING], [lock])
        server.sendall(json.dumps(request).encode())
        server.shutdown(socket.SHUT_WR)
        answer = _read(server)
    return None if answer == _REFUSAL else answer.decode()


def _connect(directory: Path) -> socket.socket:
    server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with ShortPaths() as short:
            server.connect(str(short.of(_socket_path(directory))))
    except OSError:
        server.close()
        raise
    return server


def _read(peer: socket.socket) -> bytes:
    """Read until the end of the stream, or `_MAX_REQUEST` bytes."""
    parts: list[bytes] = []
    while (part := peer.recv(1 << 16)) and sum(map(len, parts)) < _MAX_REQUEST:
        parts.append(part)
    return b"".join(parts)


# --- the server ----------------------------------------------------------------------------------


def begin(directory: Path) -> None:
    """Fork the fleet's fork server, which ends with this process.

    Call it before there is any thread. In a process that the server starts this does not return: it
    raises SystemExit once the program has ended.
    """
    parent = os.getpid()
    freeze_objects()  # those that the caller shares too
    if os.fork():
        return
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(0)
    retitle([*AS_MODULE, __name__, str(directory)])
    for program in PROGRAMS:
        name = f"{program}.__main__"
        importlib.import_module(name)
        del sys.modules[name]  # it is to be run as a program, not imported
    versions = _versions()
    freeze_objects()
    path = _socket_path(directory)
    draft = path.with_suffix(".new")
    draft.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with ShortPaths() as short:
            listener.bind(str(short.of(draft)))
        draft.chmod(0o600)
        listener.listen()
        draft.replace(path)
    except OSError as error:  # processes are then started by exec
        sys.stderr.write(f"no fork server at {path}: {error}\n")
        os._exit(1)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the children
    connection, _ = listener.accept()
    while os.fork():
        connection.close()
        connection, _ = listener.accept()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    listener.close()
    _obey(connection, versions)


def _versions() -> dict[str, int]:
    """The modification time of each imported module's file, by path."""
    files = {getattr(module, "__file__", None) for module in tuple(sys.modules.values())}
    return {file: Path(file).stat().st_mtime_ns for file in files if file and Path(file).exists()}


def _is_current(versions: Mapping[str, int]) -> bool:
    try:
        return all(Path(file).stat().st_mtime_ns == then for file, then in versions.items())
    except OSError:
        return False


def _same_interpreter(environment: Mapping[str, str]) -> bool:
    def relevant(variables: Mapping[str, str]) -> dict[str, str]:
        return {
            name: value for name, value in variables.items() if name.startswith(_OF_THE_INTERPRETER)
        }

    return relevant(environment) == relevant(os.environ)


def _obey(connection: socket.socket, versions: Mapping[str, int]) -> NoReturn:
    """Handle one request to the fork server to start a program. It runs in a forked process."""
    connection.settimeout(stretched_s(_ANSWERED_S))
    descriptors: list[int] = []
    with suppress(OSError):
        connection.sendall(_GREETING)
        _, descriptors, _, _ = socket.recv_fds(connection, 1, 1)
    if not descriptors:  # a probe, or the client timed out
        os._exit(0)
    request: dict[str, Any] = json.loads(_read(connection))
    environment: dict[str, str] = request["environment"]
    if not (_is_current(versions) and _same_interpreter(environment)):
        connection.sendall(_REFUSAL)
        os._exit(0)
    for target in (1, 2):
        os.dup2(connection.fileno(), target)
    connection.detach()  # the program may get its number for something else
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    os.chdir(request["directory"])
    if detach.detached(descriptors[0], *request["detach_args"]):
        _run(request["program"])
    os._exit(0)


def _run(program: list[str]) -> NoReturn:
    """Run `program` in this process."""
    retitle(program)
    module, *arguments = program[len(AS_MODULE) :]
    sys.argv = [module, *arguments]
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except Exception:  # noqa: BLE001 - whatever is above us must not go on
        traceback.print_exc()
        sys.exit(1)
    sys.exit()
