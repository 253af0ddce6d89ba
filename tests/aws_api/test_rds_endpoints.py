"""Goal: custom endpoints follow the instances that come and go.

Method: the records change, and the file is read as the endpoints read it.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from aws_api.rds import endpoints
from aws_api.records import Cluster, Instance
from aws_api.wire.errors import AwsError
from boreal.local import cluster
from boreal.local.custom_endpoints import read_selection
from tests.aws_api.desks import desk

OWNER = Cluster(
    name="main", home="main", resource_id="", created_at=0, status="available", master_username=""
)


def instance(name: str, member: str) -> Instance:
    return Instance(
        name=name, cluster="main", member=member, resource_id="", created_at=0, status="available"
    )


async def test_a_successor_inherits_nothing(tmp_path: Path) -> None:
    async def create(name: str, **members: list[str]) -> str:
        asked = {"DBClusterIdentifier": "main", "DBClusterEndpointIdentifier": name, **members}
        return str((await endpoints.create(made, asked))["Endpoint"])

    cluster.create(tmp_path, postgres_port=54_320).save()
    made = desk(tmp_path, lambda: 0.0)
    with closing(made.records):
        for record in (OWNER, instance("app", "db-1"), instance("reports", "db-2")):
            made.records.put(record)
        only = await create("only", StaticMembers=["reports"])
        others = await create("others", ExcludedMembers=["reports"])
        made.records.drop(instance("reports", "db-2"))
        made.records.put(instance("new", "db-2"))
        endpoints.follow_instances(made, OWNER)
        assert read_selection(tmp_path, only).instances == ()
        assert read_selection(tmp_path, others).instances == ("db-1", "db-2")
        for name in ("third", "fourth", "fifth"):
            await create(name)
        with pytest.raises(AwsError, match="at the most"):
            await create("sixth")
