"""Calls two agents' `Deployment`s in the order of the control plane, without a fleet."""

from __future__ import annotations

from itertools import count

from boreal.errors import Failed
from boreal.rpc.generated.compute_pb2 import BlueGreenRequest
from compute_node.orders import ClusterIdentity, Orders

ID = "bgd-test"


def orders():
    made = Orders()
    made.identify(ClusterIdentity(blue_green=ID))
    return made


async def ask(deployment, action, **fields):
    return await deployment.control(BlueGreenRequest(id=ID, action=action, **fields))


class Switchovers:
    """Nothing is exchanged, so one deployment serves any number of them."""

    def __init__(self, blue, green, endpoint):
        self.blue, self.green, self._endpoint = blue, green, endpoint
        self._attempts = count(1)
        blue.drained.set()

    async def compare(self):
        """What happens while blue takes writes. Returns what was not compared."""
        attempt = {"switchover": next(self._attempts), "endpoint": self._endpoint}
        if problem := (await ask(self.blue, "WATCH")).problem:
            raise Failed(problem)
        while not (found := await ask(self.green, "COMPARE", **attempt)).comparison.finished:
            assert found.comparison.progress
        self._compared = found.contents
        return list(found.comparison.not_compared)

    async def take_over(self):
        """What happens while writes stall. Returns the tables that were compared again."""
        read = await ask(self.blue, "READ", contents=self._compared, drained=True)
        await ask(self.green, "TAKE_OVER", contents=read.contents)
        return {table.name for table in read.contents.tables}

    async def give_up(self):
        return (await ask(self.green, "STATUS")).problem
