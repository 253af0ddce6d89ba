"""Plays one seed, logs it, and records what has succeeded."""

from __future__ import annotations

import json
import random
import shutil
import time
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from tests.differential.disturbances import OVERLAPS
from tests.differential.operations import operations_for
from tests.differential.oracle import Size
from tests.differential.run import Run
from tests.differential.steps import Coverage, choose_operation, choose_step
from tests.support.incidents import fleet_logs

OUTPUT = Path(__file__).parents[2] / "build" / "differential"
_CAUSE_CHARS = 300


@dataclass
class Player:
    engine: str
    size: Size
    against: str = "local"
    version_3: bool = False
    lower_case: bool = False
    coverage: Coverage = field(default_factory=Coverage)
    taken: list = field(default_factory=list)
    """The steps of the last seed, up to the one that failed."""
    _last_copy: str | None = None
    _is_in_step: bool = False

    @property
    def operations(self):
        return operations_for(self.engine, self.against, version_3=self.version_3)

    @property
    def _name(self):
        return "-".join((self.engine, self.against, *self._modes))

    @property
    def _modes(self):
        return ["version-3"] * self.version_3 + ["lower-case"] * self.lower_case

    @property
    def _record(self):
        return OUTPUT / f"{self._name}.jsonl"

    def load_coverage(self):
        """Count what earlier invocations have covered."""
        for line in self._record.read_text().splitlines() if self._record.exists() else ():
            self.coverage.add(*json.loads(line))

    def play(self, seed, steps=(), count=0, on_failure=None):
        """Take the given steps, and then `count` that the seed chooses."""
        directory = OUTPUT / f"{self._name}-{seed}"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.taken, self._last_copy, chance = [], None, random.Random(seed)
        self._is_in_step = False

        def log(line):
            print(f"{datetime.now().astimezone():%T.%f} {line}", file=file, flush=True)

        run = Run(self.engine, self.size, log, version_3=self.version_3, lower_case=self.lower_case)
        with (directory / "run.log").open("w") as file, run:
            try:
                run.begin(self.against, seed)
                for step in steps:
                    self._take(run, step)
                for _ in range(count):
                    self._take(run, self._choose(run, chance))
                run.end()
                log(f"statements by their error: {dict(run.workload.outcomes)}")
            except Exception as error:
                fleet_logs.copy_to(directory)
                error.add_note(self._describe_failure(seed, error, directory))
                if on_failure:
                    on_failure(run, error)
                raise

    def _describe_failure(self, seed, error, directory):
        step = f"step {len(self.taken)}, {self.taken[-1]}" if self.taken else "the first step"
        place = "in" if self._is_in_step else "after" if self.taken else "before"
        cause = " ".join(f"{type(error).__name__}: {error}".split())[:_CAUSE_CHARS]
        return (
            f"seed {seed} of {self.engine} failed {place} {step}\n"
            f"cause:  {cause}\nlogs:   {directory}\nreplay: {self.command(seed, self.taken)}"
        )

    def command(self, seed, steps):
        options = f"--megabytes={self.size.megabytes} --tables={self.size.tables}"
        options += "".join(f" --{mode}" for mode in self._modes)
        return (
            f"make differential ENGINE={self.engine} AGAINST={self.against} SEEDS={seed} "
            f"ARGS='{options} {' '.join(map(str, steps))}'"
        )

    def _choose(self, run, chance):
        operations = list(self.operations.values())
        possible = [each for each in operations if each.is_possible(run.cluster)]
        operation = choose_operation(chance, operations, possible, self.coverage, self._last_copy)
        return choose_step(chance, operation, run.fleet.victims, OVERLAPS)

    def _take(self, run, step):
        operation, began = self.operations[step.operation], time.monotonic()
        self.taken.append(step)
        print(f"{len(self.taken):4} {step!s:50}", end="", flush=True)
        if not operation.is_possible(run.cluster):
            print("not possible on this version")
            return
        run.log(f"=== {step}")
        self._is_in_step = True
        run.take(step, operation)
        self._is_in_step = False
        fleet_logs.begin_test()  # closes the logs of dropped clusters
        reasons = [refusal.reason for refusal in run.refusals]
        refused = f", after {len(reasons)} expected refusals" if reasons else ""
        print(f"{time.monotonic() - began:4.0f} s{refused}", flush=True)
        follows = operation.copies and not operation.foreign_source
        outcome = (operation.name, self._last_copy if follows else None, reasons)
        self.coverage.add(*outcome)
        with self._record.open("a") as record:
            print(json.dumps(outcome), file=record)
        if operation.copies:
            self._last_copy = operation.name
