"""Goal: what an earlier release stored opens, whole, and its users get the rights of today.

Method: tests/released has the directory of a cluster of each format as its last commit left it,
questions, and the answers that commit gave. See its README for how one is made. A clone gives the
same answers, and so does the cluster once it was brought back from a mistake.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.clones import clone
from tests.e2e.local import LocalCluster
from tests.released.archive import unpack
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

RELEASED = Path(__file__).parents[1] / "released"
FORMATS = sorted(path.name.removesuffix(".tar.xz") for path in RELEASED.glob("*.tar.xz"))


def with_ports(config: Any, ports: Iterator[int]) -> Any:
    """A cluster.json or service.json of any release, with other ports."""
    if isinstance(config, list):
        return [with_ports(entry, ports) for entry in config]
    if not isinstance(config, dict):
        return config
    return {
        name: next(ports) if name == "port" or name.endswith("_port") else with_ports(entry, ports)
        for name, entry in config.items()
    }


@pytest.fixture(params=FORMATS)
def released(request: pytest.FixtureRequest) -> Iterator[tuple[str, LocalCluster]]:
    directory = Path(tempfile.mkdtemp(prefix="boreal-released-", dir="/var/tmp"))
    try:
        directory.chmod(0o755)  # PostgreSQL's account must get in
        unpack(RELEASED / f"{request.param}.tar.xz", directory)
        stored = directory / "cluster.json"
        config = with_ports(json.loads(stored.read_text()), iter(free_ports(100)))
        stored.write_text(json.dumps(config))
        yield request.param, LocalCluster(directory)
    finally:
        shutil.rmtree(directory)


def answers(cluster: LocalCluster, name: str) -> str:
    """What the cluster says today to the questions of then."""
    asked = subprocess.run(
        [
            *(cluster.engine.tool("psql"), shop(cluster), "-qAtX", "--set=ON_ERROR_STOP=1"),
            f"--file={RELEASED / f'{name}.sql'}",
        ],
        stdout=subprocess.PIPE,
        text=True,
        timeout=TIMEOUT_S,
        check=True,
    )
    return asked.stdout


def converted(cluster: LocalCluster) -> bool:
    """Whether no node's LMDB is large enough to hold pages."""
    sizes = [x.stat().st_size for x in cluster.directory.glob("*/volumes/*/pages/*/data.mdb")]
    return max(sizes) < 4 << 20


def shop(cluster: LocalCluster) -> str:
    return cluster.dsn.removesuffix("/postgres") + "/shop"


@pytest.mark.fleet
@pytest.mark.timeout(900)
def test_a_node_of_a_released_format_is_replaced(released: tuple[str, LocalCluster]) -> None:
    name, cluster = released
    try:
        cluster.boreal("up")
        cluster.boreal("storage", "replace", "sn-3")
        cluster.boreal("verify", "--node=sn-7")
        assert answers(cluster, name) == (RELEASED / f"{name}.txt").read_text()
    finally:
        cluster.boreal("down")


@pytest.mark.timeout(900)
def test_a_released_format_opens_whole(released: tuple[str, LocalCluster]) -> None:
    name, cluster = released
    expected = (RELEASED / f"{name}.txt").read_text()
    try:
        cluster.boreal("up", timeout_s=TIMEOUT_S)
        assert answers(cluster, name) == expected
        assert cluster.query("select pg_has_role('rds_superuser', 'usage')", shop(cluster)) == [
            (True,)
        ]
        until(lambda: converted(cluster), "the nodes to convert their pages")
        cluster.boreal("verify", timeout_s=TIMEOUT_S)
        with clone(cluster, "dev") as dev:
            assert answers(dev, name) == expected
        before = cluster.query("select pg_current_wal_flush_lsn()::text")[0][0]
        cluster.query("drop schema public cascade", shop(cluster))
        cluster.boreal("backtrack", f"--to={before}", timeout_s=TIMEOUT_S)
        assert answers(cluster, name) == expected
    finally:
        cluster.boreal("down", timeout_s=TIMEOUT_S)
