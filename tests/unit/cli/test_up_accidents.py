"""Goal: `boreal up` deletes nothing of the user's, and ignores what a power cut leaves.

Method: directories in which no process is started.
"""

import pytest

from boreal.errors import BadUsage
from boreal.local import allocation
from boreal.local.data_dir import delete_files
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.operations.lifecycle import bring_up
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import UpOptions
from tests.support.cli.fixtures import directory
from tests.support.ports import free_ports

__all__ = ["directory"]


@pytest.mark.parametrize(
    "name", ["master-key", "master-key.hex", "master-password", "tls/ca.key", "logs/a", "engine/a"]
)
def test_a_refused_first_up_leaves_the_directory_as_it_was(directory, name):
    (directory / name).parent.mkdir(exist_ok=True)
    (directory / name).write_text("the user's")
    before = set(directory.rglob("*"))
    with pytest.raises(BadUsage, match="oracle"):
        bring_up(UpOptions(data_dir=directory, server=ServerOptions(engine="oracle")))
    assert set(directory.rglob("*")) == before


def test_an_init_script_that_cannot_run_is_refused_before_the_fleet_exists(directory, tmp_path):
    (tmp_path / "seed.sh").write_bytes(b"true\r\n")
    writer, reader = free_ports(2)
    options = UpOptions(data_dir=directory, init=tmp_path, postgres_port=writer, reader_port=reader)
    with pytest.raises(BadUsage, match=r"seed\.sh has CRLF"):
        bring_up(options)
    assert not (directory / "cluster.json").exists()


def test_delete_takes_drafts_and_leaves_the_users_copies(tmp_path):
    allocation.create(tmp_path, postgres_port=5432).save()
    copies = {"master-key.saved", "cluster.json.bak", "control.tar"}
    for name in (*copies, ".cluster.json.0a1b2c3d"):
        (tmp_path / name).touch()
    assert set(delete_files(tmp_path)) == copies


@pytest.mark.parametrize("content", [b"", bytes(200), b"\xff\xfe", b'{"pid": 1', b"[]"])
def test_damaged_disposable_files_are_replaced(tmp_path, content):
    (tmp_path / "run").mkdir()
    for name in ("run/sn-1.json", "run/sn-1.lock", "prometheus-targets.json"):
        (tmp_path / name).write_bytes(content)
    allocation.create(tmp_path, postgres_port=5432).save()
    processes = LocalProcesses(tmp_path)
    assert processes.status("sn-1").state is ProcessState.STOPPED
    processes.stop("sn-1")
    assert processes.names() == []
