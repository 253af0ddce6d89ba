"""The defaults in postgresql.conf follow the class, the machine and the settings."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from boreal.engines.majors import MAJORS, ORIGINAL
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.defaults import defaults_of
from boreal.engines.postgres.settings import CONNECTION_LIMIT
from boreal.model.instance_class import size_of_class
from boreal.model.instance_size import Size, write_size
from boreal.system.accounts import Account
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.server import sizing
from compute_node.engines.postgres.server.configuration import settings_of


@pytest.fixture
def config(tmp_path):
    return ComputeConfig(
        name="db-1",
        data_dir=tmp_path,
        engine_dir=tmp_path / "engine",
        host="",
        control="",
        port=0,
        postgres_port=5432,
        master_password="secret",
    )


@pytest.mark.parametrize(
    ("instance_class", "machine_mib", "chosen", "connections"),
    [
        ("db.t4g.medium", 16_384, {}, "450"),
        ("db.r6g.large", 2048, {}, "1802"),
        ("db.r6g.16xlarge", 16_384, {}, "5000"),
        ("db.r6g.16xlarge", 2048, {}, "2048"),
        ("db.r6g.large", 64, {}, "100"),
        ("db.r6g.large", 16_384, {"max_locks_per_transaction": "1024"}, "625"),
        ("db.r6g.large", 16_384, {"track_activity_query_size": "102400"}, "1802"),
        ("db.r6g.large", 16_384, {"track_activity_query_size": "1MB"}, "256"),
    ],
)
def test_max_connections_follows_the_instance_class_up_to_the_machines_memory(
    config, monkeypatch, instance_class, machine_mib, chosen, connections
):
    monkeypatch.setattr(sizing, "memory_limit_bytes", lambda: machine_mib << 20)
    write_size(config.data_dir, size_of_class(instance_class))
    auroras = sizing.sized_defaults(config, ORIGINAL, None, chosen)
    assert (auroras["max_connections"], auroras[CONNECTION_LIMIT]) == (connections, connections)


def test_without_an_instance_class_defaults_use_the_machine(config):
    assert "max_connections" in sizing.sized_defaults(config, ORIGINAL, None, {})


def test_auroras_formulas_give_positive_values_on_the_smallest_instance(config):
    write_size(config.data_dir, Size(cpus=0.05, memory_mib=128))
    values = sizing.sized_defaults(config, ORIGINAL, None, {})
    assert all(int(value) > 0 for value in values.values())


@pytest.mark.parametrize(
    ("chosen", "wal_level"),
    [
        ({}, "replica"),
        ({"rds.logical_replication": "On"}, "logical"),
        ({"wal_level": "logical"}, "replica"),
        ({"boreal.like_aurora": "0"}, "replica"),
    ],
)
def test_wal_level_follows_rds_logical_replication(config, chosen, wal_level):
    binaries = PostgresBinaries(home=Path("/nowhere"), account=Account.current())
    config = replace(config, settings=tuple(chosen.items()))
    assert settings_of(config, binaries)["wal_level"] == wal_level


@pytest.mark.parametrize(("major", "forced"), [(16, "0"), (17, "1"), (18, "1")])
def test_aurora_forces_tls_from_version_17(major, forced):
    assert defaults_of(MAJORS[major], {})["rds.force_ssl"] == forced
