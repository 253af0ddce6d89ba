"""Finds the error messages in an application's output. Pure."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

_ERROR: Final = re.compile(
    r"error|exception|fatal|panic|fail|refused|cannot|could not|timed? ?out|\[e\]|lost|closed",
    re.IGNORECASE,
)
_CONTINUATION: Final = re.compile(
    r"\s|\(Background on|Traceback|During handling|The above exception"
)
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_VARYING: Final = re.compile(r"\d[0-9a-f-]*")
"""The pattern of times, ports and ids, in which the lines of one error differ."""
_MAX_CHARACTERS: Final = 400
_LAST_LINES: Final = 12


def frequent_errors(output: str, most: int) -> list[tuple[str, int]]:
    """The first line of each of the most frequent errors, with the number of such lines."""
    counts, firsts = Counter[str](), dict[str, str]()
    for whole in output.splitlines():
        line = _COLOUR.sub("", whole[:_MAX_CHARACTERS])
        if _is_error(line):
            kind = _VARYING.sub("", line)
            counts[kind] += 1
            firsts.setdefault(kind, line)
    return [(firsts[kind], count) for kind, count in counts.most_common(most)]


def last_lines(output: str, heading: str) -> tuple[str, ...]:
    """Quote the last lines that are not blank, below a heading; nothing if there are none.

    The last error comes first if a long stack trace has pushed it out of them.
    """
    cleaned = (_COLOUR.sub("", line)[:_MAX_CHARACTERS].rstrip() for line in output.splitlines())
    lines = list(filter(None, cleaned))
    errors = [index for index, line in enumerate(lines) if _is_error(line)]
    shown = lines[-_LAST_LINES:]
    if errors and errors[-1] < len(lines) - _LAST_LINES:
        shown = [lines[errors[-1]], "...", *shown]
    return (heading, *(f"  {line}" for line in shown)) if shown else ()


def _is_error(line: str) -> bool:
    return bool(_ERROR.search(line)) and not _CONTINUATION.match(line)
