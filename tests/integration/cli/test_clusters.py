"""Goal: clones, snapshots and the list of them are told as the control plane has them, and what is
refused leaves nothing behind.

Method: the real command against a control plane of our own.
"""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from boreal.local import allocation, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.names import CONTROL
from boreal.rpc.generated import control_pb2
from boreal.security.certificates import issue
from tests.support.cli.kit import SLEEPER, Control, boreal, boreal_meanwhile, serving
from tests.unit.shared.test_certificates import certificate, host_names


@pytest.fixture
async def control(config: ClusterConfig) -> AsyncIterator[Control]:
    control = Control()
    async with serving(config, control):
        yield control


def another(config: ClusterConfig, name: str) -> ClusterConfig:
    directory = cluster.directory_of(config.data_dir, name)
    cluster.prepare_directory(directory)
    made = allocation.with_instance(allocation.another(config, name))
    made.save()
    return made


def test_the_file_of_a_clone_says_only_what_is_its_own(config: ClusterConfig) -> None:
    dev = another(config, "dev")
    assert cluster.load(dev.data_dir) == dev
    assert (dev.name, dev.fleet.directory) == ("dev", config.data_dir)
    assert dev.fleet.storage == config.fleet.storage
    assert dev.names == ("db-1",)
    own, first = json.loads((dev.data_dir / "cluster.json").read_text()), config.fleet.control_port
    assert str(first) not in json.dumps(own)
    test = another(config, "test")
    ports = [
        {each.postgres_port, each.reader_port, *each.compute[0].ports}
        for each in (config, dev, test)
    ]
    assert len(set().union(*ports)) == sum(map(len, ports))


def test_earlier_certificates_of_every_cluster_get_the_aws_names(config: ClusterConfig) -> None:
    config = config.with_fleet(insecure=False, region="eu-west-1")
    replace(allocation.with_instance(another(config, "dev"), name="db-9"), network=3).save()
    issue(config.fleet.tls_dir, ["db-9"])
    certify(config)
    names = host_names(certificate(config.fleet.tls_dir / "db-9" / "server.crt"))
    starts = (
        "*.",
        "*.cluster-",
        "*.cluster-ro-",
        "*.cluster-custom-",
        "127.0.16.9.",
        "127.3.16.9.",
    )
    expected = {f"{start}boreal.eu-west-1.rds.amazonaws.com" for start in starts}
    assert {name for name in names if "amazonaws" in name} == expected


async def test_the_list_has_clusters_and_snapshots(config: ClusterConfig, control: Control) -> None:
    dev = another(config, "dev")

    def of_main(**about: Any) -> control_pb2.ClusterSummary:
        return control_pb2.ClusterSummary(
            source="main", lsn=0x3A5F2C8, made_unix_ms=1_766_232_000_123, **about
        )

    control.clusters = [
        control_pb2.ClusterSummary(name="main", volume_id="vol-1", writer="db-1", instances=2),
        of_main(name="dev", volume_id="vol-2"),
        of_main(name="kept", volume_id="vol-3", snapshot=True),
    ]
    result = await boreal_meanwhile(config.data_dir, "clusters")
    _, main, resting, kept = (line.split() for line in result.output.splitlines())
    assert main == ["main", "db-1", str(config.postgres_port), "postgres"]
    assert resting[:5] == ["dev", "none", str(dev.postgres_port), "main", "0/3A5F2C8"]
    assert kept[:5] == ["kept", "a", "snapshot", "main", "0/3A5F2C8"]
    answer = await boreal_meanwhile(config.data_dir, "clusters", "--json")
    told = {each["name"]: each for each in json.loads(answer.output)}
    assert told["main"]["source"] is None
    assert (told["dev"]["lsn"], told["dev"]["writer"]) == ("0/3A5F2C8", None)
    assert (told["kept"]["snapshot"], told["kept"]["postgres_port"]) == (True, None)


@pytest.mark.parametrize(
    "command", [("create",), ("clone",), ("restore", "--to=14:05"), ("drop", "--yes")]
)
async def test_a_name_that_leads_elsewhere_touches_nothing_there(
    config: ClusterConfig, control: Control, tmp_path: Path, command: tuple[str, ...]
) -> None:
    LocalProcesses(config.data_dir).start(CONTROL, SLEEPER)
    (tmp_path / "precious").mkdir()
    (tmp_path / "precious" / "file").touch()
    verb, *options = command
    result = await boreal_meanwhile(config.data_dir, verb, str(tmp_path / "precious"), *options)
    assert result.exit_code == 2
    assert "is no name for a cluster" in result.output
    assert [path.name for path in (tmp_path / "precious").iterdir()] == ["file"]


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (("clone", "dev"), "is down; `boreal up --data-dir"),
        (("restore", "dev"), "--to WHEN or --snapshot NAME"),
        (("restore", "dev", "--to=14:05", "--snapshot=kept"), "--to WHEN or --snapshot NAME"),
        (("drop", "main", "--yes"), "`boreal delete --data-dir"),
        (("drop", "dev"), "nothing was deleted"),
        (("status", "--cluster=dev"), "there is no cluster 'dev' here; there are: main"),
        (("status", "--cluster=../.."), "'../..' is no name for a cluster"),
    ],
)
def test_what_cannot_be_meant_is_refused(
    config: ClusterConfig, arguments: tuple[str, ...], why: str
) -> None:
    result = boreal(config.data_dir, *arguments)
    assert result.exit_code == 2
    assert why in result.output
    assert not (config.data_dir / cluster.CLUSTERS).exists()


@pytest.mark.parametrize(
    "arguments",
    [
        ("clone", "dev", "--at="),
        ("clone", "dev", "--from="),
        ("clone", "dev", "--pause-after=1M"),
        ("snapshot", "kept", "--at=12/25"),
        ("restore", "dev", "--to="),
        ("restore", "dev", "--snapshot="),
        ("backtrack", "--to=14:05", "--cluster="),
        ("up", "--history-size=512"),
        ("up", "--window=1M"),
    ],
)
def test_ambiguous_input_is_refused_before_anything_is_done(
    tmp_path: Path, arguments: tuple[str, ...]
) -> None:
    result = boreal(tmp_path, *arguments)
    assert result.exit_code == 2
    assert re.search("is empty|is no (moment|size|duration)", result.stderr)
    assert not list(tmp_path.iterdir())


def test_what_was_understood_goes_to_standard_error(tmp_path: Path) -> None:
    result = boreal(tmp_path, "clone", "dev", "--at=2026-12-01T08:00Z", "--pause-after=300")
    assert "--at '2026-12-01T08:00Z' means 2026-12-01 08:00:00+00:00" in result.stderr
    assert "--pause-after '300' means 5 minutes" in result.stderr
    assert not result.stdout
