"""Goal: what an earlier release stored opens, whole, and its users get the rights of today.

Method: tests/released has the directory of a cluster of each format as its last commit left it,
questions, and the answers that commit gave. See its README for how one is made. A clone gives the
same answers, and so does the cluster once it was brought back from a mistake.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.e2e.clones import clone
from tests.e2e.local import LocalCluster, fleet_directory
from tests.released.archive import unpack
from tests.released.opening import RELEASED, answers, shop, with_ports
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

FORMATS = sorted(path.name.removesuffix(".tar.xz") for path in RELEASED.glob("*.tar.xz"))


@pytest.fixture(params=FORMATS)
def released(request: pytest.FixtureRequest) -> Iterator[tuple[str, LocalCluster]]:
    with fleet_directory() as directory:
        unpack(RELEASED / f"{request.param}.tar.xz", directory)
        stored = directory / "cluster.json"
        config = with_ports(json.loads(stored.read_text()), iter(free_ports(100)))
        stored.write_text(json.dumps(config))
        yield request.param, LocalCluster(directory)


def converted(cluster: LocalCluster) -> bool:
    """Whether no node's LMDB is large enough to hold pages."""
    sizes = [x.stat().st_size for x in cluster.directory.glob("*/volumes/*/pages/*/data.mdb")]
    return max(sizes) < 4 << 20


def test_a_released_format_opens_whole(released: tuple[str, LocalCluster]) -> None:
    name, cluster = released
    cluster.boreal("up", timeout_s=TIMEOUT_S)
    assert answers(cluster, name) == (RELEASED / f"{name}.txt").read_text()
    assert cluster.query("select pg_has_role('rds_superuser', 'usage')", shop(cluster)) == [(True,)]
    until(lambda: converted(cluster), "the nodes to convert their pages")
    cluster.boreal("verify", timeout_s=TIMEOUT_S)


@pytest.mark.long
def test_a_new_node_a_clone_and_a_backtrack_have_it_all(released: tuple[str, LocalCluster]) -> None:
    name, cluster = released
    expected = (RELEASED / f"{name}.txt").read_text()
    cluster.boreal("up", timeout_s=TIMEOUT_S)
    assert answers(cluster, name) == expected
    cluster.boreal("storage", "replace", "sn-3")
    cluster.boreal("verify", "--node=sn-7")
    until(lambda: converted(cluster), "the nodes to convert their pages")
    cluster.boreal("verify", timeout_s=TIMEOUT_S)
    with clone(cluster, "dev") as dev:
        assert answers(dev, name) == expected
    before = cluster.query("select pg_current_wal_flush_lsn()::text")[0][0]
    cluster.query("drop schema public cascade", shop(cluster))
    cluster.boreal("backtrack", f"--to={before}", timeout_s=TIMEOUT_S)
    assert answers(cluster, name) == expected
