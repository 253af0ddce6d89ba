"""Goal: boreal.like_aurora is a setting with a default for the fleet, and a cluster that was stored
without Aurora's defaults gets its former ones as settings, once.

Method: a control plane in this process with simulated members, and the real process for its option.
"""

import asyncio
import json
import signal
import sqlite3
from contextlib import closing

import pytest

from boreal.client.catalog import CatalogClient
from boreal.client.kubernetes_api import ATTRIBUTE
from boreal.engines import MYSQL, locales
from boreal.model import like_aurora
from boreal.names import FIRST
from boreal.rpc.edge import open_channel
from boreal.rpc.generated import control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import Order
from control_plane.catalog.store import STORE
from tests.integration.control_plane.test_control_process import control_process
from tests.support.control_plane.fleet import Fleet, served
from tests.support.control_plane.members import Instance
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

OPTED_OUT = {like_aurora.SETTING: "0"}


async def test_the_fleets_default_is_for_empty_clusters_and_a_branch_has_its_sources(tmp_path):
    first = ClusterSpec(fleet={"no_like_aurora": True})
    async with served(tmp_path, first=first) as (channel, entries, _):
        fleet, catalog = Fleet(channel), CatalogClient(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        await fleet.create("monday", snapshot=True)
        entries.first.store_settings(OPTED_OUT)
        await fleet.create("tuesday", snapshot=True)
        await fleet.create("restored", "tuesday")
        await catalog.create(ClusterSpec(name="empty"))
        listed = {x.spec.name: x.state.like_aurora for x in (await catalog.listing()).entries}
        reporting.cancel()
    assert [name for name, is_on in listed.items() if is_on] == ["monday"]


def store_as_release_1_2(directory, *, was_like_aurora):
    with closing(sqlite3.connect(directory / STORE)) as store, store:
        spec = json.loads(store.execute("SELECT json FROM spec").fetchone()[0])
        del spec["aurora_defaults"]
        spec |= {"like_aurora": True} if was_like_aurora else {}
        store.execute("UPDATE spec SET json = ?", (json.dumps(spec),))
        store.execute("PRAGMA user_version = 17")


async def test_a_stored_cluster_gets_its_former_defaults_below_what_its_user_chose(tmp_path):
    chosen = {"max_prepared_transactions": "200", "rds.logical_replication": "0"}
    of_resource = {ATTRIBUTE: json.dumps({"settings": {"Autovacuum_Naptime": "7"}})}
    async with served(tmp_path, first=ClusterSpec(attributes=of_resource)) as (_, entries, _):
        entries.first.store_settings(chosen)
    store_as_release_1_2(tmp_path, was_like_aurora=False)

    async with served(tmp_path) as (_, entries, _):
        migrated = entries.first.settings
        entries.first.replace_settings({})
    assert migrated["max_prepared_transactions"] == "200"
    assert migrated["rds.logical_replication"] == "1"  # it had no effect, and slots would be lost
    assert "autovacuum_naptime" not in migrated
    assert migrated.items() >= {**OPTED_OUT, "rds.force_ssl": "0"}.items()
    async with served(tmp_path) as (_, entries, _):
        assert entries.first.settings == {}


async def test_the_settings_that_a_switchover_is_exchanging_are_migrated(tmp_path):
    exchanged = {"settings": {"work_mem": "7MB"}}
    first = ClusterSpec(incoming=exchanged, blue_green={"former": exchanged})
    async with served(tmp_path, first=first):
        pass
    store_as_release_1_2(tmp_path, was_like_aurora=False)
    async with served(tmp_path) as (_, entries, _):
        spec = entries.get(FIRST).spec
    assert spec.incoming == spec.blue_green.former
    assert spec.incoming.settings.items() >= {**OPTED_OUT, "work_mem": "7MB"}.items()


async def test_a_stored_cluster_that_was_like_aurora_gets_no_setting(tmp_path):
    async with served(tmp_path):
        pass
    store_as_release_1_2(tmp_path, was_like_aurora=True)
    async with served(tmp_path) as (_, entries, _):
        assert entries.first.settings == {}


async def test_only_postgres_without_a_chosen_locale_gets_auroras(tmp_path):
    cases = {"a": ({}, locales.AURORA), "b": ({"locale": "C"}, "C"), "c": ({"engine": MYSQL}, "")}
    async with served(tmp_path) as (channel, _, _):
        catalog = CatalogClient(channel)
        for name, (asked, locale) in cases.items():
            entry = await catalog.create(ClusterSpec(name=name, **asked))
            assert entry.spec.locale == locale


@pytest.mark.parametrize(("option", "mode"), [("", True), ("1", True), ("0", False)])
async def test_the_first_volume_is_created_in_the_mode_of_the_option(
    tmp_path, monkeypatch, option, mode
):
    (port,) = free_ports(1)
    monkeypatch.setenv("BOREAL_LIKE_AURORA", option)
    async with (
        control_process(tmp_path, port, signal.SIGTERM) as members,
        open_channel(f"127.0.0.1:{port}") as channel,
    ):
        await members.all_storage()
        stub = control_pb2_grpc.ControlStub(channel)
        heard = await stub.ComputeHeartbeat(Instance(stub, "db-1").request(), timeout=TIMEOUT_S)
        first = await CatalogClient(channel).get(FIRST)
    assert (heard.order.kind, like_aurora.is_on(heard.settings)) == (Order.CREATE_VOLUME, mode)
    assert first.spec.fleet.no_like_aurora is not mode
    assert heard.locale == locales.AURORA
