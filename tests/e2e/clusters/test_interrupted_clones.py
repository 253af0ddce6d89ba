"""Goal: a clone ends up complete or absent, whichever process dies during clone or drop.

Method: one process, or the command itself, is killed at a random time; the command is then
repeated.
"""

from __future__ import annotations

import random
import subprocess
import time

import pytest

from boreal.local.cluster import directory_of
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import names, volumes
from tests.e2e.local import LocalCluster
from tests.support.command import BOREAL
from tests.support.seeds import sample
from tests.support.waiting import TIMEOUT_S, until

COMMAND = "the command"
VICTIMS = (COMMAND, COMMAND, "control", "endpoints", "sn-1", "sn-4", "db-1")
LONGEST_S = 6.0
"""About as long as a clone takes."""


def disturbed(cluster: LocalCluster, chance: random.Random, verb: str, *arguments: str) -> None:
    """Run a command, and kill a process meanwhile."""
    victim, after_s = chance.choice(VICTIMS), chance.uniform(0, LONGEST_S)
    with subprocess.Popen(
        [BOREAL, verb, f"--data-dir={cluster.directory}", *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as command:
        time.sleep(after_s)
        if victim == COMMAND:
            command.kill()
        else:
            cluster.boreal("kill", victim)
        if victim == "control":  # the command waits minutes for it to come back
            cluster.boreal("restart", victim)
        command.wait(TIMEOUT_S)
    cluster.up()


@pytest.mark.long
@pytest.mark.parametrize("seed", sample("clones", range(100), 4))
def test_a_clone_is_whole_or_gone(cluster: LocalCluster, seed: int) -> None:
    chance, before = random.Random(seed), volumes(cluster)
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        acknowledged = client.rows()
        disturbed(cluster, chance, "clone", "dev")
        if "dev" in names(cluster):
            cluster.boreal("up", "--cluster=dev")
        else:
            cluster.boreal("drop", "dev", "--yes", check=False)
            cluster.boreal("clone", "dev")
        dev = LocalCluster(directory_of(cluster.directory, "dev"))
        assert acknowledged <= set(dev.query("select client, number from lab_ledger"))
        disturbed(cluster, chance, "drop", "dev", "--yes")
        cluster.boreal("drop", "dev", "--yes", check=False)
        client.progress(20)
    assert client.violations() == []
    assert names(cluster) == ["main"]
    assert not dev.directory.exists()
    until(lambda: volumes(cluster) <= before, "what was dropped to be deleted")
