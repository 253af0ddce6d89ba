"""The location of the handover socket: in the run directory, a shared one, or none."""

from __future__ import annotations

from pathlib import Path

import pytest

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.system.accounts import Account
from boreal.system.socket_paths import ShortPaths
from boreal.types import InstanceName
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.server.configuration import (
    prepare_directories,
    socket_settings,
)
from compute_node.incarnation import Incarnation
from compute_node.status import base_status

ENGINE = PostgresBinaries(home=Path("/nowhere"), account=Account.current())


def config(home: Path, shared: Path | None = None, *, handovers: bool = True) -> ComputeConfig:
    return ComputeConfig(
        name=InstanceName("db-1"),
        data_dir=home,
        engine_dir=home / "engine",
        host="0.0.0.0",
        advertise="db-1.far",
        control="control:7000",
        port=7101,
        postgres_port=5432,
        master_password="secret",
        shared_handover_dir=shared,
        takes_handovers=handovers,
    )


def prepared(told: ComputeConfig) -> str:
    """The real paths of the directories in which PostgreSQL is told to create its sockets."""
    prepare_directories(told, ENGINE)
    with ShortPaths() as short:
        directories = socket_settings(told, short)["unix_socket_directories"].split(", ")
        return ", ".join(str(Path(each).resolve()) for each in directories)


def advertised(told: ComputeConfig) -> str:
    return base_status(told, Incarnation()).handover


def test_the_handover_socket_is_in_the_run_directory_by_default(tmp_path: Path) -> None:
    told = config(tmp_path)
    assert f"{tmp_path}/run, {tmp_path}/run/handover" in prepared(told)
    assert advertised(told) == f"{tmp_path}/run/handover/.s.PGSQL.5432"
    assert told.address == "db-1.far:7101"


def test_an_instance_clears_only_its_own_part_of_a_shared_handover_directory(
    tmp_path: Path,
) -> None:
    shared = tmp_path / "shared"
    (shared / "db-2").mkdir(parents=True)
    (shared / "db-1").mkdir()
    (shared / "db-1" / ".s.PGSQL.5432.lock").write_text("of a former incarnation")
    told = config(tmp_path / "home", shared)
    assert f"{shared}/db-1" in prepared(told)
    assert list((shared / "db-1").iterdir()) == []
    assert (shared / "db-2").exists()
    assert advertised(told) == f"{shared}/db-1/.s.PGSQL.5432"


@pytest.mark.parametrize("shared", [True, False])
def test_there_is_no_handover_socket_when_handovers_are_disabled(
    tmp_path: Path, shared: bool
) -> None:
    told = config(tmp_path, tmp_path / "shared" if shared else None, handovers=False)
    assert "handover" not in prepared(told).replace(str(tmp_path), "")
    assert advertised(told) == ""
