"""Steps as text, the choice of the next one, coverage, and shortening. No I/O."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace

_KILLED_SHARE, _OVERLAPPED_SHARE = 0.2, 0.12
_COPY_SHARE = 0.75


@dataclass(frozen=True)
class Step:
    """Written as `clone:4711:aws:kill=control`. The seed decides its statements and its variant."""

    operation: str
    seed: int
    aws: bool = False
    kill: str = ""
    overlap: str = ""

    def __str__(self):
        options = {"kill": self.kill, "overlap": self.overlap}
        given = (f"{name}={value}" for name, value in options.items() if value)
        return ":".join((self.operation, str(self.seed), *["aws"] * self.aws, *given))

    @classmethod
    def parse(cls, text):
        """Raises ValueError."""
        try:
            operation, seed, *words = text.split(":")
            options = dict(word.split("=") for word in words if word != "aws")
            return cls(operation, int(seed), "aws" in words, **options)
        except TypeError, ValueError:
            form = "OPERATION:SEED[:aws][:kill=PROCESS][:overlap=OPERATION]"
            raise ValueError(f"{text!r} is not of the form {form}") from None


@dataclass
class Coverage:
    """What has succeeded. A pair is a copy or conversion, and the next one of the same data."""

    operations: Counter = field(default_factory=Counter)
    pairs: Counter = field(default_factory=Counter)
    refusals: Counter = field(default_factory=Counter)

    def add(self, operation, after, refusals):
        self.operations[operation] += 1
        self.refusals.update(f"{operation}: {reason}" for reason in refusals)
        if after:
            self.pairs[after, operation] += 1

    def missing_pairs(self, operations):
        copies = [each for each in operations if each.copies]
        return [
            (first.name, second.name)
            for first in copies
            for second in copies
            if first != second
            and not second.foreign_source
            and not self.pairs[first.name, second.name]
        ]

    def report(self, operations):
        """A table of the successes and of the pairs, and the refusals."""
        columns = [each.name for each in operations if each.copies and not each.foreign_source]
        heading = " ".join(name[:7].rjust(7) for name in columns)
        lines = [f"{'operation':18} succeeded; followed by {heading}"]
        for operation in operations:
            pairs = [self.pairs[operation.name, name] for name in columns if operation.copies]
            cells = " ".join(f"{count or '.':>7}" for count in pairs)
            row = f"{operation.name:18} {self.operations[operation.name]:9} {'':12} {cells}"
            lines.append(row.rstrip())
        missing = ", ".join(map(" > ".join, self.missing_pairs(operations)))
        lines.append(f"pairs not covered: {missing or 'none'}")
        lines += (f"refused {count} times: {why}" for why, count in sorted(self.refusals.items()))
        return "\n".join(lines)


def choose_operation(chance, operations, possible, coverage, last_copy):
    """One of the `possible` operations, preferring pairs and operations that have not succeeded."""
    missing = coverage.missing_pairs(operations)
    copies = chance.random() < _COPY_SHARE

    def rank(operation):
        followers = sum(first == operation.name for first, _ in missing)
        is_new = (last_copy, operation.name) in missing
        return not is_new, -followers, coverage.operations[operation.name], chance.random()

    return min([each for each in possible if each.copies == copies] or possible, key=rank)


def choose_step(chance, operation, victims, overlaps):
    step = Step(
        operation.name, chance.randrange(10_000), operation.has_aws and chance.random() < 0.5
    )
    draw = chance.random() if operation.interruptible else 1
    if draw < _KILLED_SHARE:
        return replace(step, kill=chance.choice(victims))
    if draw < _KILLED_SHARE + _OVERLAPPED_SHARE:
        return replace(step, overlap=chance.choice(overlaps))
    return step


def shorten(steps, fails):
    """Fewer and plainer steps for which `fails` still holds. The last one stays."""
    length = len(steps) - 1
    while length:
        start = 0
        while start + length < len(steps):
            candidate = steps[:start] + steps[start + length :]
            if fails(candidate):
                steps = candidate
            else:
                start += length
        length //= 2
    for index, step in enumerate(steps):
        candidate = [*steps[:index], replace(step, kill="", overlap=""), *steps[index + 1 :]]
        if candidate != steps and fails(candidate):
            steps = candidate
    return steps
