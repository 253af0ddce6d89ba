"""Goal: only a throwaway fleet skips syncs, only of its own files, and only while it has an owner.

Method: a process that is started as a fleet's are makes calls that the kernel would refuse.
"""

import json
import shutil
import sys

import pytest

from boreal.errors import BadUsage
from boreal.local import allocation, throwaway
from boreal.local.cluster import directory_of
from boreal.local.data_dir import delete_files
from boreal.local.processes import LocalProcesses
from boreal.operations.lifecycle import bring_up
from boreal.operations.up_options import UpOptions
from boreal.system import libraries
from lab import builtin_experiments
from lab.running.deployment_options import DeploymentOptions
from tests.support.waiting import until

PROBE = """
import ctypes, fcntl, json, mmap, os, sys, time
libc, reached = ctypes.CDLL(None), []
for directory in sys.argv[1:]:
    os.mkfifo(f"{directory}/fifo")
    fifo = os.open(f"{directory}/fifo", os.O_RDWR)
    with open(f"{directory}/file", "w+b") as file:
        file.truncate(100)
        mapped = ctypes.c_char.from_buffer(mmap.mmap(file.fileno(), 100))
    flags = fcntl.fcntl(os.open(f"{directory}/file", os.O_WRONLY | os.O_DSYNC), fcntl.F_GETFL)
    results = libc.fsync(fifo), libc.fdatasync(fifo), libc.msync(ctypes.byref(mapped), 100, -1)
    reached.append([*map(bool, results), bool(flags & os.O_DSYNC)])
    os.close(fifo)  # the next one gets its number
print(json.dumps(reached), flush=True)
time.sleep(600)
"""
SYNCS, SKIPS = [True] * 4, [False] * 4


def probe(data_dir, *directories):
    """For each directory, whether fsync, fdatasync, msync and O_DSYNC reach the kernel there."""
    processes = LocalProcesses(data_dir)
    for directory in directories:
        directory.mkdir(parents=True, exist_ok=True)
    processes.start("probe", [sys.executable, "-S", "-c", PROBE, *map(str, directories)])
    try:
        until(lambda: processes.last_lines("probe"))
        return json.loads(processes.last_lines("probe")[-1])
    finally:
        processes.discard("probe")


@pytest.fixture
def fleet(tmp_path):
    (tmp_path / "db").mkdir()
    allocation.create(tmp_path / "db", postgres_port=5432).save()
    return tmp_path / "db"


def test_a_throwaway_fleet_and_its_clusters_skip_the_syncs_of_their_own_files(fleet):
    archive, clone = fleet.with_name("db-archive"), directory_of(fleet, "clone")
    with throwaway.own(fleet):
        assert probe(fleet, fleet, archive) == [SKIPS, SYNCS]
        assert probe(clone, clone) == [SKIPS]


def test_no_variable_makes_a_lasting_fleet_skip_its_syncs(fleet, tmp_path, monkeypatch):
    with throwaway.own(tmp_path / "other"):
        inherited = throwaway.with_skipped_syncs(tmp_path / "other", {})["LD_PRELOAD"]
        planted = libraries.install("boreal_skip_syncs", fleet / "engine")
        monkeypatch.setenv("LD_PRELOAD", f"{inherited} {planted}")
        assert probe(fleet, fleet) == [SYNCS]


def test_nothing_starts_in_a_throwaway_fleet_without_its_owner_or_in_a_copy(fleet, tmp_path):
    def assert_refused(directory):
        with pytest.raises(BadUsage, match=f"boreal delete --data-dir {directory}"):
            bring_up(UpOptions(data_dir=directory))
        for each in (directory, directory_of(directory, "clone")):
            with pytest.raises(BadUsage, match="left from a throwaway fleet"):
                probe(each, each)

    with throwaway.own(fleet):
        throwaway.check_may_start(fleet)
        assert_refused(shutil.copytree(fleet, tmp_path / "copy"))
    assert_refused(fleet)
    assert delete_files(fleet) == []


def test_an_experiment_refuses_a_throwaway_fleet(fleet):
    options, experiment = DeploymentOptions(data_dir=fleet), builtin_experiments.read("disks-ail")
    options.check(experiment)
    with throwaway.own(fleet), pytest.raises(BadUsage, match="prove nothing about durability"):
        options.check(experiment)
