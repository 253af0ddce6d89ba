"""Starts the AWS API of a local fleet, for `boreal aws-env` and `boreal up`."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

from boreal.errors import BadUsage
from boreal.load_aware_timeout import LoadAwareTimeout
from boreal.local import aws
from boreal.local.aws import AwsService
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.processes import LocalProcesses
from boreal.names import HOST

if TYPE_CHECKING:
    from boreal.client.control import Place

_ANSWERS_BOUND_S = 30.0
_POLL_S = 0.05


def serve(config: ClusterConfig) -> AwsService:
    """Start the AWS API unless it runs; return once it listens."""
    processes = LocalProcesses(config.fleet)
    service = aws.configure(config, runs=processes.status(aws.NAME).alive)
    processes.start(aws.NAME, aws.command_line(config, service))
    timeout = LoadAwareTimeout(_ANSWERS_BOUND_S, lambda: processes.worked_s([aws.NAME]))
    while not _listens(service.port):
        if not processes.status(aws.NAME).alive:
            raise processes.failure(aws.NAME, "ended")
        if timeout.is_over():
            raise processes.failure(aws.NAME, "does not listen")
        time.sleep(_POLL_S)
    return service


def serve_if_used(config: ClusterConfig) -> AwsService | None:
    """`serve`, if the fleet's AWS API has been started before."""
    return serve(config) if aws.find(config.fleet) else None


def environment(place: Place) -> Mapping[str, str]:
    """The variables that lead to a cluster's AWS API. A local one is started if necessary.

    For a remote control plane they are this process's own. Raises BadUsage if a local one is down.
    """
    if not isinstance(place, ClusterConfig):
        return os.environ
    if not control_plane_runs(place):
        raise BadUsage(f"the cluster in {place.fleet} is down; `boreal up` starts it")
    return serve(place).environment


def _listens(port: int) -> bool:
    try:
        with socket.create_connection((HOST, port), timeout=1):
            return True
    except OSError:
        return False
