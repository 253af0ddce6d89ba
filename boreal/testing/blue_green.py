"""Shows the clients of private endpoints what they see of a blue/green switchover on Aurora.

Their sessions end, and for a while the names lead to the former blue cluster: a writer that is set
to be read-only, and gets no further change. A clone stands for it. A real deployment would look the
same to them, but would restart the cluster for logical replication, and refuses many schemas.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from boreal.client.blue_green import READ_ONLY
from boreal.errors import ProcessFailed
from boreal.local.cluster import ClusterConfig
from boreal.names import switchover_socket
from boreal.testing.entries import create_clone
from boreal.testing.workspace import Workspace

_TIMEOUT_S: Final = 900.0
"""The limit for a switchover, which is above the longest time that DNS may be stale."""


@contextmanager
def former_blue(config: ClusterConfig) -> Iterator[str]:
    """Yield the name of a read-only clone, which is dropped even if this process is killed."""
    with Workspace.create() as workspace:
        fleet, settings = config.fleet.directory, READ_ONLY[config.engine]
        yield create_clone(workspace.directory, fleet, config.name, settings).name


def switch_over(endpoints_pid: int, former: str) -> None:
    """End the sessions of private endpoints, and let their names lead to the cluster `former` for
    as long as their DNS is stale. Returns after that. Raises ProcessFailed.
    """
    with socket.socket(socket.AF_UNIX) as endpoints:
        endpoints.settimeout(_TIMEOUT_S)
        try:
            endpoints.connect(switchover_socket(endpoints_pid))
            endpoints.sendall(f"{former}\n".encode())
            if not endpoints.recv(1):
                raise EOFError("they have ended")
        except (OSError, EOFError) as error:
            raise ProcessFailed(f"the private endpoints did not switch over: {error}") from error
