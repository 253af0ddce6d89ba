"""A writer with a changing number of asynchronous readers: Boreal, or stock PostgreSQL."""

from __future__ import annotations

import itertools
import os
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Protocol

from bench.accounting import Kind, Tree, standby_kind, writer_kind
from bench.load import Target
from bench.postgres import PostgresServer
from bench.systems import Boreal
from bench.workspace import require_space, stored_bytes
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed
from boreal.local import cluster
from boreal.local.ports import free_ports
from boreal.waiting import wait_until

_CATCH_UP_S = 120.0
_CAUGHT_UP_BYTES = 64 * 1024
_AT_ONCE = 4
_STOCK_SETTINGS = {
    # As on Boreal. Otherwise the base backup's checkpoint would make stock log and send every page.
    "full_page_writes": "off",
    "hot_standby_feedback": "on",
    "wal_retrieve_retry_interval": "200ms",
}


class Deployment(Protocol):
    """What the measurements of readers need of a system."""

    @property
    def target(self) -> Target:
        """The writer."""

    def readers(self) -> Mapping[str, Target]:
        """The present readers, by name."""

    def set_readers(self, count: int) -> None:
        """Add or remove readers, and wait until all have caught up."""

    def catch_up(self) -> float:
        """Wait until all readers have replayed the WAL, without a session on them. The seconds."""

    def trees(self) -> Sequence[Tree]:
        """All its processes."""


class BorealDeployment:
    """Readers are added and removed, so each begins with an empty cache."""

    def __init__(self, boreal: Boreal) -> None:
        self.boreal = boreal
        self.trees = boreal.trees
        self._writer = boreal.writer()["name"]

    @property
    def target(self) -> Target:
        return self.boreal.target

    def readers(self) -> Mapping[str, Target]:
        config = cluster.load(self.boreal.directory)
        names = (name for name in config.instance_names if name != self._writer)
        return {name: Target.parse(config.instance_dsn(name)) for name in names}

    def set_readers(self, count: int) -> None:
        names = list(self.readers())
        if count > len(names):
            self.boreal.command("up", f"--readers={count}")
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            list(pool.map(partial(self.boreal.command, "remove-reader"), names[count:]))
        self.catch_up()

    def catch_up(self) -> float:
        return _await_readers(self._behind, len(self.readers()))

    def _behind(self) -> list[int]:
        status = self.boreal.status()
        if status["writer"] != self._writer:
            raise ProcessFailed(f"there was a failover to {status['writer']}")
        return [each["lag_bytes"] for each in status["compute"] if each["lag_bytes"] is not None]


class StockDeployment:
    """Standbys are copies of one base backup. One that is not wanted is frozen and disconnected."""

    def __init__(self, engine: PostgresBinaries, directory: Path, most: int) -> None:
        directory.mkdir(mode=0o711)
        self._directory = directory
        password = secrets.token_urlsafe(16)
        self._primary, *self._standbys = (
            PostgresServer(
                engine, directory / f"s{n}", port=port, password=password, settings=_STOCK_SETTINGS
            )
            for n, port in enumerate(free_ports(most + 1))
        )
        self._count = 0

    @property
    def target(self) -> Target:
        return self._primary.target

    @property
    def data(self) -> Path:
        """The primary's data directory."""
        return self._primary.data

    def start(self) -> None:
        self._primary.create()
        self._primary.start()

    def stop(self) -> None:
        for server in (*self._standbys, self._primary):
            server.stop()

    def readers(self) -> Mapping[str, Target]:
        return {f"s{n}": each.target for n, each in enumerate(self._standbys[: self._count], 1)}

    def set_readers(self, count: int) -> None:
        if count and self._standbys[0].pid is None:
            self._create_standbys()
        for standby in self._standbys[:count]:
            standby.resume()
        for standby in self._standbys[count:]:
            standby.pause()
        self._count = count
        # A walsender is woken by every commit, even if its standby reads nothing.
        self._primary.query(
            "select pg_terminate_backend(pid, 10000) from pg_stat_replication"
            " where application_name <> all(%s::text[])",
            list(self.readers()),
        )
        self.catch_up()

    def _create_standbys(self) -> None:
        first, *others = self._standbys
        require_space(self._directory, len(self._standbys) * stored_bytes(self.data / "base"))
        first.copy_from(self._primary, "s1", slot=False)
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            list(
                pool.map(
                    lambda n, each: each.copy_files(first, f"s{n}"), itertools.count(2), others
                )
            )
            os.sync()  # or the kernel would write the copies during the measurements
            list(pool.map(PostgresServer.start, self._standbys))

    def catch_up(self) -> float:
        return _await_readers(self._behind, self._count)

    def _behind(self) -> list[int]:
        rows = self._primary.query(
            "select (pg_current_wal_flush_lsn() - replay_lsn)::bigint from pg_stat_replication"
            " where state = 'streaming' and replay_lsn is not null"
        )
        return [behind for (behind,) in rows]

    def trees(self) -> Sequence[Tree]:
        kinds = [(Kind.POSTGRES, writer_kind), *[(Kind.STANDBY, standby_kind)] * self._count]
        return [
            Tree(root_pid=server.pid, root_kind=root, child_kind=child)
            for server, (root, child) in zip((self._primary, *self._standbys), kinds, strict=False)
            if server.pid is not None
        ]


def _await_readers(behind: Callable[[], list[int]], count: int) -> float:
    """Wait until `behind` has the lag of `count` readers, in bytes, and each is small."""
    began = time.monotonic()
    wait_until(
        lambda: len(found := behind()) == count and max(found, default=0) < _CAUGHT_UP_BYTES,
        timeout_s=_CATCH_UP_S,
        otherwise=lambda: ProcessFailed(f"not {count} readers caught up; bytes behind: {behind()}"),
        poll_s=0.25,
    )
    return time.monotonic() - began
