"""Goal: a local fleet's storage nodes are allocated evenly, keep their names, and leave no trace.

Method: cluster.json and directories in a temporary directory; no node is started.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from boreal.errors import BadUsage
from boreal.local import allocation, cluster, data_dir, storage
from boreal.local.command_lines import command_line, is_instance
from boreal.names import MAX_LOCAL_STORAGE_NODES


def fleet(directory: Path, nodes: int = 6, page_copies: int = 6) -> cluster.ClusterConfig:
    config = allocation.create(directory, postgres_port=5, page_copies=page_copies)
    config = allocation.with_storage_nodes(config, nodes).with_fleet(insecure=True)
    config.save()
    return config


def test_further_nodes_fill_the_zones_in_turn(tmp_path: Path) -> None:
    config = fleet(tmp_path, 12)
    assert config.fleet.storage_names[6:] == tuple(f"sn-{n}" for n in range(7, 13))
    assert [each.zone for each in config.fleet.storage[6:]] == list("abcabc")
    ports = allocation.internal_ports(config)
    assert len(set(ports)) == len(ports)
    assert not is_instance("sn-12")
    assert "--zone=c" in command_line(config, "sn-12")
    assert "sn-12" in (tmp_path / "prometheus-targets.json").read_text()


def test_with_three_page_copies_each_zone_gets_both_kinds(tmp_path: Path) -> None:
    config = fleet(tmp_path, 12, page_copies=3)
    assert [each.keeps_pages for each in config.fleet.storage[6:]] == [True] * 3 + [False] * 3
    assert config.fleet.page_copies == 3
    new = allocation.with_storage_node(config, replaces="sn-4").fleet.storage[-1]
    assert (new.zone, new.keeps_pages, new.replaces) == ("b", False, "sn-4")


def test_what_cannot_be_added_is_refused(tmp_path: Path) -> None:
    config = fleet(tmp_path)
    with pytest.raises(BadUsage, match="the zones are a, b, c"):
        allocation.with_storage_node(config, "d")
    with pytest.raises(BadUsage, match="sn-9 is no storage node"):
        allocation.with_storage_node(config, replaces="sn-9")
    full = config.with_fleet(storage=config.fleet.storage[:1] * MAX_LOCAL_STORAGE_NODES)
    with pytest.raises(BadUsage, match="at most"):
        allocation.with_storage_node(full)


def test_a_stored_zero_reaches_the_command_lines(tmp_path: Path) -> None:
    config = fleet(tmp_path)
    config.with_fleet(replace_after_s=0, scrub_interval_s=0).save()  # 0 is not the default
    assert "--replace-after=0" in command_line(cluster.load(tmp_path), "control")
    assert "--scrub-interval=0" in command_line(cluster.load(tmp_path), "sn-1")


def test_a_removed_node_is_not_started_and_its_name_is_not_reused(tmp_path: Path) -> None:
    fleet(tmp_path, 7)
    (tmp_path / "sn-7" / "volumes").mkdir(parents=True)
    for _ in range(2):
        storage.remove(tmp_path, "sn-7")
    storage.start(tmp_path, "sn-7")
    config = cluster.load(tmp_path)
    assert "sn-7" not in config.names
    assert not (tmp_path / "sn-7").exists()
    assert not (tmp_path / "run" / "sn-7.json").exists()
    assert allocation.with_storage_node(config).fleet.storage_names[-1] == "sn-8"
    elsewhere = allocation.with_storage_node(config, taken=["sn-20", "rack-4"])
    assert elsewhere.fleet.storage_names[-1] == "sn-21"


@pytest.mark.parametrize("name", ["", ".", "control", "sn-1/..", "../sn-1"])
def test_only_a_nodes_directory_is_ever_deleted(tmp_path: Path, name: str) -> None:
    directory = tmp_path / "fleet"
    kept = [directory / "control", directory / "sn-1", tmp_path / "sn-1"]
    for each in kept:
        each.mkdir(parents=True)
    fleet(directory)
    storage.remove(directory, name)
    assert all(each.exists() for each in kept)


def test_further_nodes_are_deleted_with_the_fleet(tmp_path: Path) -> None:
    fleet(tmp_path)
    for name in ("sn-1", "sn-31", "sn-notes"):
        (tmp_path / name).mkdir()
    assert data_dir.delete_files(tmp_path) == ["sn-notes"]


def test_the_password_of_an_imports_source_is_deleted_with_the_cluster(tmp_path: Path) -> None:
    fleet(tmp_path)
    (tmp_path / "import-source").write_text("mysql://mover:secret@127.0.0.1")
    assert data_dir.delete_files(tmp_path) == []
