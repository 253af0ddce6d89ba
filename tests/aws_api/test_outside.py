"""Goal: what is told of a cluster in containers is so, whatever comes, goes or is silent there.

Method: the calls of RDS, with a control plane that answers as it is told.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from aws_api.outside import Doors, Outside
from aws_api.rds.adoption import adopt, meet
from aws_api.rds.context import RdsContext
from aws_api.rds.service import CALLS
from boreal.names import FIRST, HOST
from boreal.rpc.edge import make_server
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from tests.aws_api.desks import desk
from tests.cli.kit import Control
from tests.support.ports import free_ports


class Place:
    """A desk, and the control plane that it asks."""

    def __init__(self, directory: Path) -> None:
        self.control = Control()
        self.address = f"{HOST}:{free_ports(1)[0]}"
        doors = Doors(
            control=self.address,
            writer="writer.example",
            readers="readers.example",
            port=5432,
            endpoint=("endpoints", 5432),
        )
        fleet = Outside(doors, None, "a password", directory)
        self.desk: RdsContext = replace(desk(directory, lambda: 1.0), fleet=fleet)
        adopt(self.desk)

    def has(self, **instances: control_pb2.InstanceStatus) -> None:
        """These are there from now on."""
        del self.control.status.instances[:]
        for name, each in instances.items():
            each.status.instance = name.replace("_", "-")
            self.control.status.instances.append(each)

    async def instances(self) -> dict[str, Any]:
        """As they are described, by name, once somebody has looked."""
        meet(self.desk, await asyncio.to_thread(self.desk.fleet.members, FIRST))
        found = await CALLS["DescribeDBInstances"](self.desk, {})
        return {each["DBInstanceIdentifier"]: each for each in found["DBInstances"]}


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[Place]:
    made = Place(tmp_path)
    server = make_server()
    control_pb2_grpc.add_ControlServicer_to_server(made.control, server)
    server.add_insecure_port(made.address)
    await server.start()
    yield made
    await server.stop(None)
    made.desk.records.close()


def instance(*, alive: bool = True, serves: bool = True) -> control_pb2.InstanceStatus:
    found = control_pb2.InstanceStatus(alive=alive)
    found.status.takes_clients = serves
    return found


async def test_instances_come_and_go(place: Place) -> None:
    place.has(db_1=instance(), db_2=instance(serves=False), db_3=instance(alive=False))
    first = await place.instances()
    assert {name: each["DBInstanceStatus"] for name, each in first.items()} == {
        "main-db-1": "available",
        "main-db-2": "starting",
        "main-db-3": "stopped",
    }
    place.has(db_2=instance(), db_4=instance())
    later = await place.instances()
    assert {name: each["DBInstanceStatus"] for name, each in later.items()} == {
        "main-db-2": "available",
        "main-db-4": "available",
    }
    assert later["main-db-2"]["DbiResourceId"] == first["main-db-2"]["DbiResourceId"]


async def test_a_cluster_whose_control_plane_is_away_has_not_failed(tmp_path: Path) -> None:
    place = Place(tmp_path)  # where nobody listens
    (found,) = (await CALLS["DescribeDBClusters"](place.desk, {}))["DBClusters"]
    assert found["Status"] == "available"
    assert (found["Endpoint"], found["ReaderEndpoint"]) == ("writer.example", "readers.example")
    assert found["Port"] == 5432
    place.desk.records.close()
