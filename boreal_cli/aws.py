"""Starts the AWS API of a local fleet, for `boreal aws-env` and `boreal up`."""

from __future__ import annotations

import socket
import time

from boreal.load_aware_timeout import LoadAwareTimeout
from boreal.local import aws
from boreal.local.aws import AwsService
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.names import HOST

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


def _listens(port: int) -> bool:
    try:
        with socket.create_connection((HOST, port), timeout=1):
            return True
    except OSError:
        return False
