"""Runs `boreal verify` on a cluster of either engine."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.local import LocalCluster
from tests.support.command import run_boreal

NODE = "sn-2"


def verify(cluster: LocalCluster, *arguments: str) -> tuple[int, str]:
    done = run_boreal("verify", f"--data-dir={cluster.directory}", *arguments)
    return done.returncode, done.stdout + done.stderr


def volume(cluster: LocalCluster) -> Path:
    (path,) = (cluster.directory / NODE / "volumes").glob(cluster.status()["volume"]["id"])
    return path


def caught_up(cluster: LocalCluster) -> bool:
    status = cluster.status()
    (node,) = (node for node in status["storage"] if node["name"] == NODE)
    return bool(node["scl"] == status["volume"]["vdl"] and node["indexed_lag_bytes"] == 0)


@contextmanager
def repeating(cluster, *statements):
    """Run the statements over and over in a session of their own."""
    stop = threading.Event()

    def repeat():
        with cluster.connect() as connection:
            while not stop.is_set():
                for statement in statements:
                    connection.cursor().execute(statement)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        running.result()
