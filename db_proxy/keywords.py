"""A quick test of SQL text, which spares most statements the scan for what pins a session. Pure."""

from __future__ import annotations

import re
from typing import Final

_LETTERS_ONLY: Final = re.sub(rb"[^a-z]", b" ", bytes(range(256)).lower())
"""A table for `bytes.translate`."""


class Keywords:
    """Lowercase words. In the text, all but letters separates words, so `_` does too."""

    def __init__(self, words: bytes) -> None:
        self._words = frozenset(words.split())

    def occur_in(self, sql: bytes) -> bool:
        """Whether any is in it, in any case, also within a string or a comment."""
        return not self._words.isdisjoint(sql.translate(_LETTERS_ONLY).split())
