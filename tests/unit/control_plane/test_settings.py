"""Goal: a change of settings counts as applied only where an instance has confirmed it, and each
instance is asked about its own values.

Method: the control plane's function, against fake agents with scripted responses.
"""

from contextlib import AsyncExitStack

import grpc
import pytest

from boreal.model.settings_store import SettingsStore
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc, control_pb2
from control_plane.settings import change_settings


class Agent(compute_pb2_grpc.ComputeServicer):
    def __init__(self, *, is_busy=False, takes_clients=True):
        self.is_busy, self.takes_clients, self.asked = is_busy, takes_clients, None

    async def DescribeSettings(self, request, context):  # noqa: N802
        self.asked = dict(request.proposed)
        if self.is_busy:
            await context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "busy")
        return compute_pb2.DescribeSettingsResponse()


@pytest.fixture
def listing(tmp_path):
    store = SettingsStore(tmp_path)
    store.change({"work_mem": "8MB"})

    async def listed(agents, **own):
        async with AsyncExitStack() as stack:
            instances = []
            for name, agent in agents.items():
                server = grpc.aio.server()
                compute_pb2_grpc.add_ComputeServicer_to_server(agent, server)
                address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
                await server.start()
                stack.push_async_callback(server.stop, None)
                status = {"instance": name, "takes_clients": agent.takes_clients}
                instances.append(
                    control_pb2.InstanceStatus(address=address, alive=True, status=status)
                )
            request = control_pb2.ChangeSettingsRequest()
            return await change_settings(store, request, instances, lambda x: own.get(x, {}))

    return listed


async def test_a_serving_instance_that_does_not_answer_has_not_applied_them(listing):
    starting = Agent(is_busy=True, takes_clients=False)
    answer = await listing({"db-1": Agent(), "db-2": Agent(is_busy=True), "db-3": starting})
    assert answer.unapplied == ["db-2"]


async def test_an_instance_is_asked_about_its_own_value_and_listed_with_it(listing):
    agents = {"db-1": Agent(), "db-2": Agent()}
    answer = await listing(agents, **{"db-2": {"work_mem": "1GB"}})
    assert [each.asked for each in agents.values()] == [{"work_mem": "8MB"}, {"work_mem": "1GB"}]
    assert [each.overridden_on for each in answer.settings] == [["db-2"]]
