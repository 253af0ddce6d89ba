"""Reads text as an integer the way Redshift does: a sign and digits, with blanks around them. Pure.

DuckDB also reads a fraction, which it rounds, an exponent, `0x1F` and `1_000`.
"""

from __future__ import annotations

import re
from typing import Final

_PLAIN: Final = re.compile(r"\s*[-+]?\d+\s*", re.ASCII)
_OTHER_CHARACTER: Final = r"(?s)^.*[^\s\d+-].*$"
_REFUSAL: Final = r"\0 (an integer has only digits; cast a fraction to DECIMAL first)"


def is_plain(text: str) -> bool:
    """Whether Redshift and DuckDB read a constant as the same integer."""
    return bool(_PLAIN.fullmatch(text))


def checked(text: str) -> str:
    """Return SQL for the text of an expression, which a cast then refuses unless it is an integer.

    The cast's error shows the text with the remedy, and TRY_CAST gives NULL.
    """
    return f"regexp_replace(CAST({text} AS VARCHAR), '{_OTHER_CHARACTER}', '{_REFUSAL}')"
