"""What the network between processes is like at this moment, by rules that end by themselves. Pure
but for the file they are kept in.
"""

from __future__ import annotations

import json
import random
import threading
import time
from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from boreal.errors import CorruptData
from boreal.files import write_atomic

_SEGMENT_BYTES: Final = 1448
"""What a packet carries (Ethernet, with TCP's timestamps)."""
_RETRANSMIT_S: Final = 0.2
"""TCP waits at least so long before it sends again what was lost (tcp(7))."""

_WRITE_LOCK: Final = threading.Lock()


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """What happens to bytes on their way from some processes to others."""

    senders: tuple[str, ...]
    """Empty: from everybody else."""
    receivers: tuple[str, ...]
    """Empty: to everybody else."""
    until: float
    """By time.monotonic, which all processes of a machine share: who set the rule may die."""
    cut: bool = False
    """Nothing arrives before the rule ends."""
    delay_s: float = 0.0
    """On average; from half of it to half as much again."""
    loss: float = 0.0
    """The share of packets that are lost. TCP sends them again, so what comes of it is delay."""

    def concerns(self, sender: str, receiver: str) -> bool:
        """Whether it is about bytes from the one to the other."""
        to_others = sender in self.senders and not self.receivers and receiver not in self.senders
        of_others = receiver in self.receivers and not self.senders and sender not in self.receivers
        return to_others or of_others or (sender in self.senders and receiver in self.receivers)


def is_cut(rules: Iterable[Rule], sender: str, receiver: str, now: float) -> bool:
    """Whether nothing passes from the one to the other."""
    return any(r.cut and r.until > now and r.concerns(sender, receiver) for r in rules)


def lag_s(
    rules: Iterable[Rule], sender: str, receiver: str, now: float, size: int, rng: random.Random
) -> float:
    """How much longer so many bytes take on their way."""
    lag = 0.0
    for rule in rules:
        if rule.until > now and rule.concerns(sender, receiver):
            lag += rule.delay_s * rng.uniform(0.5, 1.5)
            arrives = (1 - rule.loss) ** (1 + size // _SEGMENT_BYTES)
            lag += 0.0 if rng.random() < arrives else _RETRANSMIT_S
    return lag


class NetworkRules:
    """The file with the rules. One process writes it, the proxy reads it."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / "run" / "experiment.weather"
        self._read_at: tuple[int, int] | None = None
        self._rules: tuple[Rule, ...] = ()

    @property
    def exists(self) -> bool:
        """Whether the cluster's processes meet through a proxy."""
        return self._path.exists()

    @property
    def rules(self) -> Sequence[Rule]:
        """Those in force. Reads the file if it is another one; CorruptData."""
        found = self._path.stat()
        if (at := (found.st_ino, found.st_mtime_ns)) != self._read_at:
            try:
                self._rules = tuple(map(_rule, json.loads(self._path.read_text())))
            except (ValueError, TypeError, KeyError) as error:
                raise CorruptData(f"{self._path} has no rules: {error}") from error
            self._read_at = at
        now = time.monotonic()
        return [rule for rule in self._rules if rule.until > now]

    def begin(self) -> None:
        """Nothing is the matter."""
        self._write(())

    def add(self, *rules: Rule) -> None:
        """Have them apply beside those there are."""
        with _WRITE_LOCK:
            self._write((*self.rules, *rules))

    def clear(self, names: Collection[str]) -> None:
        """End every rule that was made for one of these processes."""
        with _WRITE_LOCK:
            left = [r for r in self.rules if not {*r.senders, *r.receivers}.intersection(names)]
            self._write(left)

    def end(self) -> None:
        """There is no proxy any more, or there will be none in a moment."""
        self._path.unlink(missing_ok=True)

    def _write(self, rules: Iterable[Rule]) -> None:
        write_atomic(self._path, json.dumps([asdict(rule) for rule in rules]) + "\n")


def _rule(said: dict[str, Any]) -> Rule:
    groups = {"senders": tuple(said["senders"]), "receivers": tuple(said["receivers"])}
    return Rule(**(said | groups))
