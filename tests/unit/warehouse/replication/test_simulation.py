"""Goal: every commit shows all visible tables as of one source commit, and all tables arrive.

Method: a seed orders the steps of the source, the inbox, the applier and a copy, one at a time.
The source runs DML and DDL, is backtracked, and repeats transactions; the target fails before and
after commits; the process crashes. ModelTarget compares the tables at every commit.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from random import Random

import pytest

from boreal.errors import DiskFull
from tests.unit.warehouse.replication.memory_source import MemorySource
from tests.unit.warehouse.replication.model_target import ModelTarget
from warehouse.errors import PositionLost, TableFailed
from warehouse.model import Commit
from warehouse.replication.applier import Applier
from warehouse.replication.bounds import Bounds
from warehouse.replication.inbox import Inbox
from warehouse.replication.stored import Phase

BOUNDS = Bounds(batch_bytes=300, copy_memory_bytes=400, idle_store_bytes=3)


class Simulation:
    """Each task is a generator, which yields wherever another one could run."""

    def __init__(self, seed, directory):
        self.random, self.directory = Random(seed), directory
        self.source = MemorySource(self.random)
        self.target = ModelTarget(self.source)
        self.applier = self.inbox = None
        self.tasks = []

    def stop(self):
        for task in self.tasks:
            task.close()
        if self.inbox:
            self.inbox.close()
            self.applier.abandon_copies()

    def restart(self):
        self.stop()
        source, fault, self.target.fault = self.source, self.target.fault, lambda _: None
        self.applier = applier = Applier("s", self.target, self.directory, BOUNDS, lambda: 0.0)
        applier.store()
        if applier.progress.position and applier.progress.position.history != source.history:
            applier.reset("a backtrack")
            assert not self.target.tables
        if applier.progress.position is None:
            source.confirmed = source.head.offset
            applier.start(source.head, [table for table, _ in source.tables.values()])
        after = applier.progress.position
        source.check_connection(after, applier.known())
        self.inbox = Inbox(after.offset, self.directory, BOUNDS.batch_bytes)
        self.tasks = [self.receive(after), self.apply(), self.copy()]
        self.target.fault = fault

    def receive(self, after):
        offset = max(after.offset - self.random.randrange(3), 0)
        while after.history == self.source.history:
            if offset == self.source.head.offset:
                self.inbox.add([Commit(offset=offset, unix_s=0.0)])
            else:
                offset += 1
                events = self.source.events_of(offset)
                cut = self.random.randrange(len(events))
                self.inbox.add(events[:cut])
                if self.random.random() < 0.3:
                    yield
                self.inbox.add(events[cut:])
            if self.random.random() < 0.5:
                yield
        raise PositionLost("a backtrack")

    def apply(self):
        while True:
            if batch := self.inbox.take():
                try:
                    self.applier.apply(batch, refusal="no" * (self.random.random() < 0.01))
                finally:
                    batch.close()
            if self.applier.can_catch_up():
                self.applier.catch_up()
            self.source.confirm(self.applier.stored.position.offset)
            yield

    def copy(self):
        applier = self.applier
        while True:
            yield
            waiting = [each for each in applier.required if each not in applier.copies]
            if waiting:
                copy, is_loaded, failure = (
                    applier.begin_copy(self.random.choice(waiting)),
                    False,
                    "",
                )
                yield
                try:
                    is_loaded = yield from self.load(copy)
                except TableFailed as error:
                    failure = error.message
                yield
                applier.end_load(copy, is_loaded=is_loaded, failure=failure)

    def load(self, copy):
        snapshot = self.source.take_snapshot(copy.entry.table.id, copy.since.offset)
        if copy.since.history != self.source.history:
            raise PositionLost("a backtrack")
        if snapshot is None or snapshot.table != copy.entry.table:
            return False
        yield
        copy.start, copy.end = snapshot.start.offset, snapshot.end.offset
        with self.target.load(snapshot.table) as write:
            for batch in snapshot.batches():
                write(batch)
                yield
        return True

    def step(self):
        try:
            next(self.random.choice(self.tasks))
        except PositionLost, DiskFull:
            self.restart()

    def disturb(self):
        chance = self.random.random()
        if chance < 0.3:
            self.source.random_transaction()
        elif chance < 0.305:
            self.restart()
        elif chance < 0.307:
            self.source.backtrack(self.random.randint(0, self.source.head.offset))
        elif chance < 0.315:
            names = [(each.schema, each.name) for each in self.applier.known()]
            with suppress(DiskFull):
                self.applier.refresh(names[:2])
            if self.applier.is_broken:
                self.restart()

    def fail_sometimes(self, _step):
        if self.random.random() < 0.005:
            raise DiskFull("the disk is full")


@pytest.mark.parametrize("seed", range(12))
def test_every_commit_is_consistent(seed, tmp_path):
    simulate(seed, tmp_path)


@pytest.mark.long
def test_many_seeds(tmp_path):
    for seed in range(12, 500):
        simulate(seed, tmp_path)


def simulate(seed, directory):
    simulation = Simulation(seed, directory)
    source, target = simulation.source, simulation.target
    with ExitStack() as stack:
        stack.callback(simulation.stop)
        simulation.restart()
        target.fault = simulation.fail_sometimes
        for _ in range(1000):
            simulation.disturb()
            simulation.step()
            assert not source.violations, seed
        target.fault = lambda _: None
        source.repair()
        for _ in range(400):
            simulation.step()
    assert not source.violations, seed
    assert target.visible() == source.tables, seed
    assert target.tables.keys() == source.tables.keys(), seed
    assert simulation.applier.progress.phase is Phase.ACTIVE
