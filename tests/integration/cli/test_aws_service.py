"""Goal: the AWS API keeps its port, which clients have in their environment, whoever starts it.

Method: the real process, in a fleet of which nothing else runs.
"""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from boreal.errors import BadUsage
from boreal.local import aws
from boreal.local.ports import LOOPBACK, PORTS_VARIABLE, accepts
from boreal.local.processes import LocalProcesses
from boreal.operations.aws import serve


@pytest.fixture
def processes(config):
    local = LocalProcesses(config.fleet.directory)
    yield local
    local.discard(aws.NAME)


def test_commands_at_once_get_the_same_port_and_key(config, processes):
    with ThreadPoolExecutor(4) as pool:
        services = set(pool.map(serve, [config] * 4))
    assert services == {aws.find(config.fleet.directory)}


def test_the_port_changes_only_if_another_program_has_it(config, processes):
    first = serve(config)
    processes.kill(aws.NAME)
    assert serve(config) == first

    aws.keys_file(config.fleet.directory).unlink()
    with_new_key = serve(config)
    assert with_new_key.port == first.port
    assert with_new_key.access_key != first.access_key

    processes.kill(aws.NAME)
    with socket.create_server((LOOPBACK, first.port)):
        moved = serve(config)
    assert moved.port != first.port
    assert accepts(moved.port)


def test_it_leaves_a_stopped_process_its_port(config, monkeypatch):
    port = config.fleet.control_port
    monkeypatch.setenv(PORTS_VARIABLE, f"{port}-{port}")
    with pytest.raises(BadUsage, match="no 1 free ports"):
        aws.configure(config, runs=False)
