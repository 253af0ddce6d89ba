"""Goal: a cluster with a master user of its own has a password salt, and so have its copies.

Method: a control plane in this process with simulated members. tests/e2e/backups/test_aws.py has
the logins.
"""

import asyncio
import json

from boreal.client.backups import restore_spec
from boreal.client.catalog import CatalogClient
from boreal.model.identifiers import AWS_ATTRIBUTE
from boreal.model.password_salt import salt_of
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.replicator_pb2 import Backup
from tests.support.control_plane.fleet import Fleet, served
from tests.support.waiting import TIMEOUT_S


def master(name):
    return {AWS_ATTRIBUTE: json.dumps({"master_username": name})}


async def test_only_a_new_cluster_with_another_master_user_gets_a_salt(tmp_path):
    async with served(tmp_path) as (channel, _, _):
        create = CatalogClient(channel).create
        own = [await create(ClusterSpec(name=x, attributes=master("anna"))) for x in ("a", "b")]
        assert len({salt_of(each.spec) for each in own} - {""}) == 2
        for name, attributes in (("c", {}), ("d", master("boreal"))):
            assert not salt_of((await create(ClusterSpec(name=name, attributes=attributes))).spec)


async def test_stored_clusters_and_their_copies_get_one_and_later_copies_keep_it(tmp_path):
    async with served(tmp_path) as (channel, entries, _):
        fleet, catalog = Fleet(channel), CatalogClient(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        await fleet.create("monday", snapshot=True)
        await fleet.create("restored", "monday")
        assert not any(salt_of(each.spec) for each in entries)
        # As an earlier release stored it.
        await catalog.update(FIRST, lambda spec: spec.attributes.update(master("anna")))
        reporting.cancel()
    async with served(tmp_path) as (channel, entries, _), asyncio.timeout(TIMEOUT_S):
        for name in (FIRST, "restored"):
            await CatalogClient(channel).wait(
                entries.get(name).spec, lambda entry: bool(salt_of(entry.spec)), "a salt"
            )
        source = entries.get(FIRST).spec
        assert salt_of(restore_spec(Backup(spec=source), "again")) == salt_of(source)
    earlier = Backup(spec=ClusterSpec(attributes=master("anna")))
    assert salt_of(restore_spec(earlier, "again"))
