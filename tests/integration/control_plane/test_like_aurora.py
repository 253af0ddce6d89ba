"""Goal: a cluster keeps the mode that it was created with, and passes it on to its branches.

Method: a control plane in this process with simulated members, and the real process for its option.
"""

import asyncio
import signal
import subprocess
import sys

import pytest

from boreal.client.catalog import CatalogClient
from boreal.engines import MYSQL, POSTGRES, locales
from boreal.errors import BadUsage
from boreal.names import FIRST
from boreal.rpc.edge import open_channel
from boreal.rpc.generated import control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import Order
from control_plane.catalog.new_entry import own_snapshot
from control_plane.runtime import Runtime
from tests.integration.control_plane.test_control_process import control_process
from tests.support.control_plane.fleet import Fleet, served
from tests.support.control_plane.members import Instance
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S


async def test_branches_have_the_mode_of_their_source_and_no_update_changes_it(tmp_path):
    first = ClusterSpec(like_aurora=True)
    async with served(tmp_path, first=first) as (channel, entries, _):
        fleet, catalog = Fleet(control_pb2_grpc.ControlStub(channel)), CatalogClient(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        await fleet.create("monday", snapshot=True)
        await fleet.create("restored", "monday")
        await catalog.create(ClusterSpec(name="empty", like_aurora=False))
        assert own_snapshot("own", entries.get(FIRST).spec, entries, Runtime().builds).like_aurora

        with pytest.raises(BadUsage, match=r"`like_aurora`.*cannot be changed"):
            await catalog.update("empty", lambda spec: spec.MergeFrom(first))
        with pytest.raises(BadUsage, match="empty is not like Aurora"):
            await catalog.create(
                ClusterSpec(name="x", origin={"source": "empty"}, like_aurora=True)
            )
        reporting.cancel()
    async with served(tmp_path) as (_, entries, _):
        modes = {entry.spec.name: entry.spec.like_aurora for entry in entries}
    assert modes == {FIRST: True, "monday": True, "restored": True, "empty": False}


async def test_only_postgres_without_a_chosen_locale_gets_auroras(tmp_path):
    auroras = locales.choose(locales.AURORA, POSTGRES, lambda _: None)
    cases = {"a": ({}, auroras), "b": ({"locale": "C"}, "C"), "c": ({"engine": MYSQL}, "")}
    async with served(tmp_path) as (channel, _, _):
        catalog = CatalogClient(channel)
        for name, (asked, locale) in cases.items():
            entry = await catalog.create(ClusterSpec(name=name, **asked))
            assert (entry.spec.like_aurora, entry.spec.locale) == (True, locale)
        assert not (await catalog.create(ClusterSpec(name="d", like_aurora=False))).spec.locale


async def test_the_fleets_default_is_for_new_clusters_that_ask_for_no_mode(tmp_path):
    async with served(tmp_path, first=ClusterSpec(fleet={"no_like_aurora": True})) as (
        channel,
        _,
        _,
    ):
        catalog = CatalogClient(channel)
        assert not (await catalog.create(ClusterSpec(name="a"))).spec.like_aurora
        assert (await catalog.create(ClusterSpec(name="b", like_aurora=True))).spec.like_aurora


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
    assert (heard.order.kind, heard.like_aurora) == (Order.CREATE_VOLUME, mode)
    assert heard.locale == (
        locales.choose(locales.AURORA, POSTGRES, lambda _: None) if mode else ""
    )


async def test_the_option_is_refused_for_a_first_cluster_without_the_mode(tmp_path):
    async with served(tmp_path):
        pass
    options = ("--insecure", f"--data-dir={tmp_path}", f"--port={free_ports(1)[0]}")
    command = (sys.executable, "-m", "control_plane", "--like-aurora", *options)
    run = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S
    )
    assert run.returncode == 1
    assert "Unset BOREAL_LIKE_AURORA" in run.stdout + run.stderr
    assert "Traceback" not in run.stdout + run.stderr
