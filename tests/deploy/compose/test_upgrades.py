"""Goal: `boreal upgrade` moves instances that Compose runs, and rolls back a build that fails.

Method: the stack's image also has an older PostgreSQL, and one that never starts (builds.py).
"""

from __future__ import annotations

import json

import pytest

from boreal.engines.majors import DEFAULT
from tests.deploy.compose.stack import INSTANCES, whole
from tests.support.engine_builds import BROKEN, OLDER
from tests.support.waiting import until


def versions(stack):
    return {row["postgres"]["version"] for row in stack.status()["compute"]}


@pytest.mark.long
def test_a_build_that_does_not_start_is_rolled_back(running):
    stack, writer = running.cluster, running.cluster.writer()
    with pytest.raises(AssertionError, match=f"keeps ending on {BROKEN}"):
        stack.boreal("upgrade", f"--to={BROKEN}", "--allow-downgrade")
    whole(stack)  # an instance that does not answer yet has no version
    assert (versions(stack), stack.writer()) == ({DEFAULT.bundled}, writer)


@pytest.mark.long
def test_main_moves_to_another_build_and_back_by_the_aws_api(running):
    def source():
        return json.loads(stack.boreal("maintenance", "--json"))["source"]

    stack, writer = running.cluster, running.cluster.writer()
    down = next(name for name in INSTANCES if name != writer)
    stack.kill(down)
    try:
        print(stack.boreal("upgrade", f"--to={OLDER}", "--allow-downgrade"))
    finally:
        stack.start(down)
    whole(stack)
    assert (versions(stack), stack.query("show server_version")) == ({OLDER}, [(OLDER,)])
    assert stack.writer() != writer
    running.progress()

    stack.account().client("rds").modify_db_cluster(
        DBClusterIdentifier="main", EngineVersion=DEFAULT.bundled, ApplyImmediately=True
    )
    until(lambda: source() == DEFAULT.bundled, "the upgrade")
    assert versions(stack) == {DEFAULT.bundled}
    whole(stack)
    running.progress()


@pytest.mark.long
def test_the_docker_runtime_replaces_the_containers_of_a_clone(cluster):
    cluster.boreal("clone", "aged")
    try:
        print(cluster.boreal("upgrade", "--cluster=aged", f"--to={OLDER}", "--allow-downgrade"))
        (row,) = json.loads(cluster.boreal("status", "--cluster=aged", "--json"))["compute"]
        assert (row["name"], row["postgres"]["version"]) == ("db-1", OLDER)
    finally:
        cluster.boreal("drop", "aged", "--yes")
