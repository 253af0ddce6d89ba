"""Expiring rules for the fault proxy (partition, latency, loss), and the file that holds them."""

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
from boreal.system.files import write_atomic

_SEGMENT_BYTES: Final = 1448
"""The payload size of one TCP segment on Ethernet, with TCP timestamps."""
_RETRANSMIT_S: Final = 0.2
"""TCP's minimum retransmission timeout (tcp(7))."""

_WRITE_LOCK: Final = threading.Lock()


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """A fault on the traffic from some processes to others."""

    senders: tuple[str, ...]
    """The processes whose outgoing traffic is affected; if empty, all but the receivers."""
    receivers: tuple[str, ...]
    """The processes whose incoming traffic is affected; if empty, all but the senders."""
    until: float
    """The expiry on time.monotonic, which is machine-wide: the rule ends even if the runner dies.
    """
    cut: bool = False
    """Whether all traffic is held back until the rule expires."""
    delay_s: float = 0.0
    """The mean added delay. Each delay is 0.5 to 1.5 times this."""
    loss: float = 0.0
    """The fraction of packets lost. TCP retransmits them, so the effect is a delay."""

    def concerns(self, sender: str, receiver: str) -> bool:
        """Whether the rule applies to traffic from `sender` to `receiver`."""
        to_others = sender in self.senders and not self.receivers and receiver not in self.senders
        of_others = receiver in self.receivers and not self.senders and sender not in self.receivers
        return to_others or of_others or (sender in self.senders and receiver in self.receivers)


def is_cut(rules: Iterable[Rule], sender: str, receiver: str, now: float) -> bool:
    """Whether traffic from `sender` to `receiver` is blocked."""
    return any(r.cut and r.until > now and r.concerns(sender, receiver) for r in rules)


def lag_s(
    rules: Iterable[Rule], sender: str, receiver: str, now: float, size: int, rng: random.Random
) -> float:
    """Return the delay that the rules add to `size` bytes from `sender` to `receiver`."""
    lag = 0.0
    for rule in rules:
        if rule.until > now and rule.concerns(sender, receiver):
            lag += rule.delay_s * rng.uniform(0.5, 1.5)
            arrives = (1 - rule.loss) ** (1 + size // _SEGMENT_BYTES)
            lag += 0.0 if rng.random() < arrives else _RETRANSMIT_S
    return lag


class NetworkRules:
    """The file of the active network fault rules. The runner writes it, and the proxy reads it."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / "run" / "experiment.weather"
        self._read_at: tuple[int, int] | None = None
        self._rules: tuple[Rule, ...] = ()

    @property
    def exists(self) -> bool:
        """Whether the cluster's traffic goes through the proxy."""
        return self._path.exists()

    @property
    def rules(self) -> Sequence[Rule]:
        """The unexpired rules, reloaded if the file has changed. Raises CorruptData."""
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
        """Create the fault proxy's rules file, without any rules."""
        self._write(())

    def add(self, *rules: Rule) -> None:
        """Add network fault rules to the active ones."""
        with _WRITE_LOCK:
            self._write((*self.rules, *rules))

    def clear(self, names: Collection[str]) -> None:
        """Remove every rule that names one of these processes."""
        with _WRITE_LOCK:
            left = [r for r in self.rules if not {*r.senders, *r.receivers}.intersection(names)]
            self._write(left)

    def end(self) -> None:
        """Delete the rules file, which makes the fault proxy exit."""
        self._path.unlink(missing_ok=True)

    def _write(self, rules: Iterable[Rule]) -> None:
        write_atomic(self._path, json.dumps([asdict(rule) for rule in rules]) + "\n")


def _rule(value: dict[str, Any]) -> Rule:
    groups: dict[str, Any] = {
        "senders": tuple(value["senders"]),
        "receivers": tuple(value["receivers"]),
    }
    return Rule(**(value | groups))
