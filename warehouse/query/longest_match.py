"""Finds a text in which RE2's first match is shorter than POSIX's longest. Pure.

It is a subset construction that keeps the threads in RE2's order. RE2 drops the threads behind one
that matches, so the two differ where only a dropped thread matches.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final

_MAX_STEPS: Final = 100_000
_MAX_PIECES: Final = 200
_ANCHORS: Final = ("^", "$", r"\A", r"\b", r"\B")
_REPEAT: Final = re.compile(r"\{(\d{1,3})(,?)(\d{0,3})\}")
_BOUNDS: Final = {"*": "{0,}", "+": "{1,}", "?": "{0,1}"}
_CLASSES: Final = {
    "alpha": "a-zA-Z",
    "alnum": "a-zA-Z0-9",
    "lower": "a-z",
    "upper": "A-Z",
    "digit": "0-9",
    "xdigit": "0-9a-fA-F",
    "space": r"\s",
    "blank": r" \t",
    "word": r"\w",
    "graph": "!-~",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "cntrl": r"\0-\x1f",
}

_Thread = tuple[str | int, ...]
"""A thread of a regular expression's automaton: what it has yet to match, as tokens of the pattern
and indexes of sets of alternatives.
"""


class _TooComplex(Exception):
    """The search for a counterexample has exceeded its limit of steps."""


@lru_cache(maxsize=256)
def counterexample(pieces: tuple[str, ...]) -> str | None:
    """Find a text in which RE2's match of a pattern with greedy quantifiers is not the longest.

    Returns None if there is none, and also if the pattern is too complex or not valid.
    """
    try:
        return _Automaton(pieces).search() if len(pieces) <= _MAX_PIECES else None
    except _TooComplex, re.error:
        return None


class _Automaton:
    def __init__(self, pieces: Sequence[str]) -> None:
        self._steps = 0
        self._choices: list[list[_Thread]] = []
        self._options = "(?as)"
        self._atoms: dict[str | int, re.Pattern[str]] = {}
        self._start = self._group(deque(pieces))
        characters = [*map(chr, range(126, 31, -1)), *"\t\né", *"".join(pieces)]
        self._alphabet = {
            (each.isalnum(), *(bool(x.fullmatch(each)) for x in self._atoms.values())): each
            for each in characters
        }.values()

    def search(self) -> str | None:
        pending: deque[tuple[str, Sequence[_Thread], Sequence[_Thread]]]
        pending = deque([("", [self._start], [self._start])])
        seen = set()
        while pending:
            text, kept, every = pending.popleft()
            last = text[-1:]
            if () in self._closure(every, last, "") and () not in self._closure(kept, last, ""):
                return text
            for each in self._alphabet:
                first = self._closure(kept, last, each)
                first = first[: first.index(())] if () in first else first
                state = self._step(first, each), self._step(self._closure(every, last, each), each)
                if state[1] and (key := (each.isalnum(), state)) not in seen:
                    seen.add(key)
                    pending.append((text + each, *state))
        return None

    def _step(self, threads: Iterable[_Thread], character: str) -> tuple[_Thread, ...]:
        return tuple(x[1:] for x in threads if x and self._atoms[x[0]].fullmatch(character))

    def _closure(self, threads: Sequence[_Thread], before: str, after: str) -> list[_Thread]:
        """Compute the epsilon closure of the automaton's `threads` between the characters `before`
        and `after`: advance each until it has matched or needs a character.
        """
        pending, seen, found = list(reversed(threads)), set(), []
        while pending:
            thread = pending.pop()
            self._spend(1 + len(thread) // 20)
            if thread in seen:
                continue
            seen.add(thread)
            if thread and isinstance(thread[0], int):
                pending += [each + thread[1:] for each in reversed(self._choices[thread[0]])]
            elif not thread or thread[0] not in _ANCHORS:
                found.append(thread)
            elif self._atoms[thread[0]].match(before + after * 2, len(before)):
                pending.append(thread[1:])  # doubled, as Python's $ matches before a last newline
        return found

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > _MAX_STEPS:
            raise _TooComplex

    def _choice(self, *threads: _Thread) -> _Thread:
        self._spend(sum(map(len, threads)))
        self._choices.append(list(threads))
        return (len(self._choices) - 1,)

    def _group(self, pieces: deque[str]) -> _Thread:
        branches: list[_Thread] = [()]
        while pieces and (piece := pieces.popleft()) != ")":
            if piece == "|":
                branches.append(())
            elif piece in ("(", "(?:"):
                branches[-1] += self._group(pieces)
            elif piece.startswith("(?"):
                self._options += f"(?s{re.sub('[^im]', '', piece)})"
            elif bounds := _REPEAT.fullmatch(_BOUNDS.get(piece, piece)):
                branches[-1] = branches[-1][:-1] + self._repeat(branches[-1][-1:], *bounds.groups())
            else:
                atom = re.sub(r"\[:(\w+):\]", lambda name: _CLASSES.get(name[1], ""), piece)
                self._atoms[piece] = re.compile(self._options + atom.replace("[[", r"[\[", 1))
                branches[-1] += (piece,)
        return self._choice(*branches)

    def _repeat(self, item: _Thread, least: str, comma: str, most: str) -> _Thread:
        rest = self._choice((*item, len(self._choices)), ()) if comma and not most else ()
        for _ in range(int(least), int(most or 0)):
            rest = self._choice(item + rest, ())
        return self._choice(item * int(least) + rest)
