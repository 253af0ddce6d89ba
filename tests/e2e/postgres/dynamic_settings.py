"""Turns off one of Aurora's defaults for a test, in a cluster that other tests share."""

from __future__ import annotations

from contextlib import contextmanager

from tests.e2e.roles import await_answer


@contextmanager
def turned_off(cluster, setting):
    """Within it, every instance has this Boolean setting off. It must be on by default."""

    def change(argument, shown):
        cluster.boreal("settings", argument)
        for name in cluster.instances:
            await_answer(cluster, f"show {setting}", [(shown,)], cluster.dsn_of(name))

    change(f"{setting}=0", "off")
    try:
        yield
    finally:
        change(f"--reset={setting}", "on")
