"""A kill, or a second operation, at a random time within an operation."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.differential.fleets import FAILURES

OVERLAPS = ("failover", "add-reader", "snapshot", "clone")


@contextmanager
def disturbed(run, lasts_s):
    """Disturb the block as the step says: within `lasts_s`, or else at its end."""
    step, cluster, ended = run.step, run.cluster, threading.Event()
    if not (step.kill or step.overlap):
        yield
        return
    delay_s, pick = run.chance.uniform(0, lasts_s), run.chance.randrange(6)
    name = run.new_name()

    def disturb():
        ended.wait(delay_s)
        try:
            if step.kill:
                _kill(run.fleet, cluster, step.kill, pick)
            elif cluster and step.overlap in {"snapshot", "clone"}:
                cluster.fleet.boreal(step.overlap, name, f"--from={cluster.name}")
            elif cluster:
                cluster.boreal(step.overlap)
        except FAILURES as error:  # either of two operations may be refused
            run.log(f"the disturbance failed: {error}")

    with ThreadPoolExecutor(1) as pool:
        disturbing = pool.submit(disturb)
        try:
            yield
        finally:
            ended.set()
            disturbing.result()
            run.fleet.await_services()


def _kill(fleet, cluster, victim, pick):
    if victim == "storage":
        fleet.kill(fleet.json("status")["storage"][pick]["name"])
    elif victim in {"writer", "target"}:
        for name, entry in fleet.entries().items():
            is_source = cluster is not None and name == cluster.name
            if not entry["snapshot"] and is_source == (victim == "writer"):
                fleet.kill(entry["writer"] or "db-1", name)
    else:
        fleet.kill(victim)
