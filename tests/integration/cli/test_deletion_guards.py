"""`boreal delete` spares protected clusters, and the master key of backups that stay.

Method: the command on a fleet that was never started, with real stores of the control plane. A
running control plane is a process that holds its store open, with the last commit in the WAL.
"""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from dataclasses import replace

import pytest
from google.protobuf.json_format import MessageToJson

from boreal.local import cluster
from boreal.local.data_dir import has_cluster, is_unused
from boreal.local.fleet import MASTER_KEY
from boreal.local.master_key import ensure_master_key
from boreal.local.processes import LocalProcesses
from boreal.operations.lifecycle import delete
from boreal.operations.prepare import prepare_config
from boreal.operations.reporter import Silent
from boreal.operations.up_options import BackupOptions, UpOptions
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.region_messages_pb2 import RegionRecord
from boreal.rpc.generated.regions_pb2 import GlobalCluster
from control_plane.catalog.store import OTHERS, STORE, _encode
from control_plane.cluster.membership import Membership, Stage
from control_plane.cluster.state import ControlState
from tests.support.cli.kit import SLEEPER, boreal

HOLDER = """
import pathlib, sys
from control_plane.cluster.state import ControlState
state = ControlState.open(pathlib.Path(sys.argv[1]))
state.save_spec(sys.argv[2])
print(flush=True)
sys.stdin.read()
"""


def store_path(directory, name=""):
    home = directory / "control" / OTHERS / name if name else directory / "control"
    home.mkdir(parents=True, exist_ok=True)
    return home / STORE


def save_spec(directory, name, **fields):
    with closing(ControlState.open(store_path(directory, name))) as state:
        state.save_spec(_encode(ClusterSpec(name=name, **fields)))


def assert_refused(directory, remedy):
    result = boreal(directory, "delete", "--yes")
    assert result.exit_code == 2
    assert f"{remedy} --no-deletion-protection" in result.output
    assert has_cluster(directory)


def assert_deleted(directory):
    assert boreal(directory, "delete", "--yes").exit_code == 0
    assert not directory.exists()
    directory.mkdir()  # for the fixture


@pytest.mark.usefixtures("config")
def test_a_protected_cluster_of_a_stopped_fleet_stops_the_deletion(directory):
    save_spec(directory, "keep", deletion_protection=True)
    save_spec(directory, ".dropped-1", deletion_protection=True)
    save_spec(directory, "monday", deletion_protection=True, snapshot=True)
    store_path(directory, "damaged").write_bytes(b"x" * 4096)
    assert_refused(directory, "--db-cluster-identifier keep")
    save_spec(directory, "keep")
    assert_deleted(directory)


@pytest.mark.usefixtures("config")
def test_a_running_fleet_with_a_protected_cluster_keeps_running(directory):
    processes = LocalProcesses(directory)
    processes.start("sn-1", SLEEPER)
    spec = _encode(ClusterSpec(name="keep", deletion_protection=True))
    command = [sys.executable, "-c", HOLDER, store_path(directory, "keep"), spec]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        assert_refused(directory, "--db-cluster-identifier keep")
    assert processes.status("sn-1").alive


def test_a_protected_global_cluster_stops_the_deletion_of_its_last_home(config, directory):
    record = GlobalCluster(name="shop", primary=config.fleet.region, deletion_protection=True)
    primary = Membership(stage=Stage.PRIMARY, record=record)
    empty = RegionRecord(empty_clusters=[GlobalCluster(name="spare", deletion_protection=True)])
    with closing(ControlState.open(store_path(directory))) as state:
        state.save_membership(primary, 0)
        state.save_region(MessageToJson(empty, preserving_proto_field_name=True))
    assert_refused(directory, "--global-cluster-identifier shop")
    assert_refused(directory, "--global-cluster-identifier spare")
    record.primary = "elsewhere"
    with closing(ControlState.open(store_path(directory))) as state:
        state.save_membership(replace(primary, stage=Stage.FOLLOWING, record=record), 0)
        state.save_region("{}")
    assert_deleted(directory)


def with_key(config, archive_url):
    config = config.with_fleet(archive_url=archive_url, master_key=MASTER_KEY)
    config.save()
    ensure_master_key(config.fleet)
    return config.fleet.master_key_file.read_text()


def test_the_key_of_an_archive_outlives_this_fleet_and_the_next(config, directory):
    first = with_key(config, "s3://backups/first")
    result = boreal(directory, "delete", "--yes")
    (copy,) = directory.iterdir()
    assert f"--master-key {copy}" in result.output
    assert is_unused(directory)
    second = with_key(config, "s3://backups/second")
    delete(directory)
    assert first != second
    assert {each.read_text() for each in directory.iterdir()} == {first, second}


def test_the_key_of_an_archive_that_the_fleet_has_left_outlives_it(config, directory):
    key = with_key(config, "s3://backups/former")
    options = UpOptions(data_dir=directory, backups=BackupOptions(archive=""))
    prepare_config(options, LocalProcesses(directory), Silent())
    assert not cluster.load(directory).fleet.archive_url
    delete(directory)
    assert [each.read_text() for each in directory.iterdir()] == [key]


def test_a_key_without_an_archive_is_deleted(config, directory):
    with_key(config, "")
    assert_deleted(directory)
