"""The interface of a system under the sustained benchmark, and its implementation for Boreal."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Protocol

import psutil

from bench import cold
from bench.accounting import Kind, Tree, standby_kind
from bench.load import Target
from bench.sustained.plan import SustainedPlan
from bench.systems import Boreal
from boreal.engines import MYSQL, POSTGRES, majors
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed
from boreal.names import is_storage_node

_COLD_CLIENTS = 8
_HISTORY = "--history-size=16MB"
_RETENTION = {POSTGRES: "--retain-log-mib=32MB", MYSQL: "--retain-log-mib=128MB"}
"""The option that shortens WAL retention, by engine.

With the defaults, garbage collection would reach the measured WAL only after 768 MB of it.
"""


class Contender(Protocol):
    """A system under test: a writer with six copies of its log. Only `stop` works while frozen."""

    @property
    def dsn(self) -> str:
        """The writer's connection string."""

    def start(self, fill: Callable[[Target], None]) -> None:
        """Start the system, load it with `fill`, and finish the work that the load deferred."""

    def stop(self) -> None:
        """End the system's processes, also after a failed `start`."""

    def set_readers(self, count: int) -> Sequence[str]:
        """Add or remove readers to get `count`, and return their connection strings."""

    def shrink_cache(self, size_mib: int) -> None:
        """Restart the writer with a cache of this size."""

    def groups(self) -> Mapping[str, Sequence[Tree]]:
        """The system's processes by role, in the order in which to freeze them."""

    def await_ready(self) -> object:
        """Wait until all six log copies are connected; return a value that any restart changes."""

    def deferred_work(self) -> dict[str, int]:
        """The positions and backlogs of the work that commits do not wait for."""

    def shipped_bytes(self) -> int | None:
        """A counter of the log that the writer has sent, summed over its copies."""


class BorealContender:
    """A local Boreal cluster under test. Readers are added when needed, with an empty cache."""

    def __init__(self, plan: SustainedPlan, directory: Path, *, encrypted: bool = False) -> None:
        self._engine = engine = plan.engine
        retention = [] if plan.measures_io else [_RETENTION[engine]]
        major = majors.numbered(plan.major).number
        version = [f"--engine-version={major}"] if engine == POSTGRES else []
        prewarm = cold.NO_PREWARM if plan.is_encrypted and engine == POSTGRES else ()
        key = ["--encrypt"] if encrypted else []
        self._boreal = Boreal(
            directory,
            options=(f"--engine={engine}", *version, _HISTORY, *retention, *prewarm, *key),
        )
        self.start_empty = self._boreal.start
        self.shipped_bytes = self._boreal.shipped_bytes
        self.stop = self._boreal.discard
        self.set_readers = self._boreal.set_readers

    @property
    def dsn(self) -> str:
        return self._boreal.dsn

    def start(self, fill: Callable[[Target], None]) -> None:
        self.start_empty()
        fill(self._boreal.target)
        self._boreal.take_bundle()
        if self._boreal.settle() is None:
            raise ProcessFailed("the storage nodes did not materialize the loaded pages")

    def use_tcp(self) -> None:
        """Restart the writer, connected to storage by TCP with TLS until its next restart."""
        self._boreal.restart_by_tcp(self._boreal.writer()["name"], cold=False)

    def look_up_cold(self, binaries: PostgresBinaries) -> float:
        """Restart PostgreSQL with an empty cache, and return the rate of its first lookups."""
        self._boreal.await_links()
        cold.restart_cold(self._boreal)
        return cold.look_up(binaries, self._boreal, _COLD_CLIENTS)

    def shrink_cache(self, size_mib: int) -> None:
        if self._engine == MYSQL:
            self._boreal.command("settings", f"innodb_buffer_pool_size={size_mib * 2**20}")
        else:
            self._boreal.command("settings", f"shared_buffers={size_mib}MB")
            self._boreal.command("up", f"--cache-size={size_mib}MB")
        self._boreal.command("restart", self._boreal.writer()["name"])

    def groups(self) -> Mapping[str, Sequence[Tree]]:
        # The control plane is frozen first and resumed last, so it misses no heartbeat.
        groups: dict[str, list[Tree]] = {"services": [], "readers": [], "writer": [], "storage": []}
        writer = self._boreal.writer()["name"]
        for name, tree in zip(self._boreal.pids(), self._boreal.trees(), strict=True):
            if tree.root_kind is not Kind.AGENT:
                groups["storage" if is_storage_node(name) else "services"].append(tree)
                continue
            role, kind = (
                ("writer", tree.child_kind) if name == writer else ("readers", standby_kind)
            )
            kinds = {POSTGRES: kind, MYSQL: lambda _: Kind.MYSQLD}
            groups[role].append(replace(tree, child_kind=kinds[self._engine]))
        return groups

    def await_ready(self) -> object:
        status = self._boreal.await_links()
        return {
            "writer": (status["writer"], status["volume"]["epoch"]),
            "control": status["control"]["pid"],
            **{row["name"]: (row["pid"], row["incarnation"]) for row in status["compute"]},
            **{
                row["name"]: [child.pid for child in psutil.Process(row["pid"]).children()]
                for row in status["storage"]
            },
        }

    def deferred_work(self) -> dict[str, int]:
        states = self._boreal.index_states()
        if states is None:
            raise ProcessFailed("a storage node does not report the state of its index")
        return {
            "wal_lsn": max(state.log_scl for state in states),
            "gc_cutoff_lsn": min(state.retired_lsn for state in states),
            "page_images": min(state.versions for state in states),
            "unmaterialized_layers": max(state.unsettled for state in states),
            "unindexed_bytes": max(state.lag_bytes for state in states),
        }
