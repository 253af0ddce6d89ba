"""Patterns with `*` (any text) and `?` (one character). Pure."""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Iterable


def wildcards(patterns: Iterable[str]) -> re.Pattern[str]:
    """Compile a regular expression that matches a whole text if one of the patterns does.

    A `[` stands for itself, because IAM has no character classes.
    """
    expressions = [fnmatch.translate(each.replace("[", "[[]")) for each in patterns]
    return re.compile("|".join(expressions) or "(?!)")  # without patterns, nothing matches
