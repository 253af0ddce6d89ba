"""Goal: instances that are started from outside, as by Docker Compose, get BOREAL_CAPACITY.

Method: a real control plane without a runtime is started several times; its instance is played.
"""

import signal

import pytest

from boreal.client.capacity import set_range
from boreal.client.catalog import CatalogClient
from boreal.model.capacity import CapacityRange
from boreal.rpc.edge import open_channel
from boreal.rpc.generated.control_pb2_grpc import ControlStub
from tests.integration.control_plane.test_control_process import control_process
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S


@pytest.mark.long  # in short: tests/integration/control_plane/test_capacity.py
async def test_the_variable_applies_whenever_it_changes(tmp_path, monkeypatch):
    (port,) = free_ports(1)

    async def first_maximum(variable, then=None):
        monkeypatch.setenv("BOREAL_CAPACITY", variable)
        async with (
            control_process(tmp_path, port, signal.SIGKILL) as members,
            open_channel(f"127.0.0.1:{port}") as channel,
        ):
            request = members.one.request()
            answer = await ControlStub(channel).ComputeHeartbeat(request, timeout=TIMEOUT_S)
            if then:
                wanted = CapacityRange.parse(then)
                await CatalogClient(channel).update("", lambda spec: set_range(spec, wanted))
            return answer.capacity.max_acu

    assert await first_maximum("0.5:2", then="1:8") == 2
    assert await first_maximum("0.5:2") == 8
    assert await first_maximum("0.5:4") == 4
