"""What else of a database will be read once somebody begins to read its catalogs.

A database is some 300 small relations. CREATE DATABASE reads all of its template, a first
connection a tenth of them; where none of their pages is here, each is a miss and waits for storage.
So the first miss in a catalog has the small relations of that database fetched, STRETCH_PAGES at
most, the catalogs first, and laid out where nobody has to ask for them
(`pages.shared_prefetch_cache`). Who still misses pages there then has come to the end of them, or a
loss made them void: once EVIDENCE relations were missed, the next stretch follows, or the first one
again.

What a wrong guess costs: one stretch, 8 MiB, for each database whose catalogs are read, once in an
instance's life; and one for every EVIDENCE relations missed later, while there are any more.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import NamedTuple

from boreal.types import PAGE_BYTES, BlockNumber, Fork, RelationFork
from compute_node.engines.postgres.pages.prefetch import MAX_FETCH
from compute_node.engines.postgres.server.pgdata import (
    GLOBAL_TABLESPACE,
    RelationFile,
    parse_relation_path,
)
from compute_node.engines.postgres.shim.protocol import Run

STRETCH_PAGES = 1024
"""Fetched at a time: a new database's template has 800 pages."""
SMALL_BLOCKS = MAX_FETCH
"""A relation of more blocks is fetched ahead as it is read; one call fetches a smaller one."""
MAX_DATABASES = 64
"""Whose reading is followed; the one longest known makes room."""

EVIDENCE = 8

_FIRST_NORMAL_RELATION = 16384
"""FirstNormalObjectId (access/transam.h): catalogs as initdb made them have lower numbers."""


class Database(NamedTuple):
    """Where a database's relations lie. The shared catalogs count as one, number 0."""

    tablespace: int
    number: int


class ColdFork(NamedTuple):
    """A small fork and what of it is not in its file."""

    fork: RelationFork
    blocks: int
    runs: tuple[Run, ...]


class Stage(Enum):
    """What is known of a database."""

    LOOKING = "looking"
    """Its next stretch is being looked for, or fetched."""
    MORE = "more"
    """A stretch is there, and there may be another."""
    ALL = "all"
    """Everything there is was fetched."""


@dataclass(slots=True)
class _Reading:
    """How far a database has been fetched, and whether somebody reads on."""

    stage: Stage = Stage.LOOKING
    upto: RelationFork | None = None
    """The last fork that was fetched; None: begin at the beginning."""
    losses: int = 0
    """Their count when that was."""
    missed: set[int] = field(default_factory=set)
    """The relations of which a page was missed since."""


class CatalogPrefetch:
    """Decides when a stretch of a database is to be fetched. No I/O.

    Invariant: of a database one stretch at a time is being looked for.
    """

    def __init__(self) -> None:
        self._readings: dict[Database, _Reading] = {}

    def missed(self, fork: RelationFork, losses: int) -> bool:
        """A page of `fork` was missed; whether its database's next stretch is to be looked for."""
        database = Database(fork.tablespace, fork.database)
        reading = self._readings.get(database)
        if reading is None:
            if fork.relation >= _FIRST_NORMAL_RELATION:
                return False
            if len(self._readings) >= MAX_DATABASES:
                del self._readings[next(iter(self._readings))]
            self._readings[database] = _Reading()
            return True
        void = reading.losses != losses
        if reading.stage is Stage.LOOKING or (reading.stage is Stage.ALL and not void):
            return False
        reading.missed.add(fork.relation)
        if len(reading.missed) < EVIDENCE:
            return False
        reading.stage = Stage.LOOKING
        if void:
            reading.upto = None
        return True

    def prepare(self, database: Database, losses: int) -> bool:
        """Whether its first stretch is to be looked for though nobody has missed anything."""
        reading = self._readings.get(database)
        if reading and (reading.stage is Stage.LOOKING or reading.losses == losses):
            return False
        self._readings[database] = _Reading()
        return True

    def after(self, database: Database) -> RelationFork | None:
        """Where the next stretch begins: behind that fork."""
        reading = self._readings.get(database)
        return reading.upto if reading else None

    def found(self, database: Database, last: RelationFork | None, losses: int) -> None:
        """The stretch that was looked for is there, up to that fork. None: there is no more."""
        if database in self._readings:  # else it had to make room meanwhile
            stage = Stage.ALL if last is None else Stage.MORE
            self._readings[database] = _Reading(stage, last, losses)


# --- the files -----------------------------------------------------------------------------------


def cold_forks(
    pgdata: Path, database: Database, after: RelationFork | None, pages: int
) -> list[ColdFork]:
    """The next small forks of a database of which something is not here: `pages` in all, or less.

    In the order of their relations' numbers, which is about that of their making. Storage has no
    free space maps and no unlogged relations. Looks at files: not for an event loop.
    """
    files = sorted(_files_of(pgdata, database), key=lambda file: file.fork)
    unlogged = {file.fork.relation for file in files if file.fork.fork is Fork.INIT}
    found: list[ColdFork] = []
    for file in files:
        fork = file.fork
        if (after is not None and fork <= after) or fork.relation in unlogged:
            continue
        if file.segment or fork.fork not in {Fork.MAIN, Fork.VM}:
            continue
        cold = _cold_fork(pgdata / file.path, fork)
        if cold is None:
            continue
        pages -= sum(run.blocks for run in cold.runs)
        if pages < 0:
            break
        found.append(cold)
    return found


def _files_of(pgdata: Path, database: Database) -> Iterator[RelationFile]:
    shared = database.tablespace == GLOBAL_TABLESPACE
    directory = "global" if shared else f"base/{database.number}"
    try:
        names = [entry.name for entry in (pgdata / directory).iterdir()]
    except FileNotFoundError:
        return  # dropped just now
    for name in names:
        file = parse_relation_path(f"{directory}/{name}")
        if file is not None:
            yield file


def _cold_fork(path: Path, fork: RelationFork) -> ColdFork | None:
    """None if all of it is here, or it is not small."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return None  # dropped just now
    try:
        blocks = os.fstat(descriptor).st_size // PAGE_BYTES
        if not 0 < blocks <= SMALL_BLOCKS:
            return None
        runs = tuple(
            Run(fork, BlockNumber(hole.start), len(hole)) for hole in _holes(descriptor, blocks)
        )
        return ColdFork(fork, blocks, runs) if runs else None
    finally:
        os.close(descriptor)


def _holes(descriptor: int, blocks: int) -> Iterator[range]:
    """The blocks that are nothing but a hole (lseek(2); a file's end counts as one)."""
    size = blocks * PAGE_BYTES
    at = 0
    while (start := os.lseek(descriptor, at, os.SEEK_HOLE)) < size:
        try:
            at = min(os.lseek(descriptor, start, os.SEEK_DATA), size)
        except OSError:  # ENXIO: no data follows
            at = size
        hole = range(-(-start // PAGE_BYTES), at // PAGE_BYTES)
        if hole:
            yield hole
        if at == size:
            return
