"""Sizes as people type them: `512MB`, `4GiB`, `1.5GB`. The one parser for all of them."""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

import click

from boreal.client.option_echo import echo_option

_MIB: Final = 1024**2
_PREFIXES: Final = ("", "K", "M", "G", "T")
_SIZE: Final = re.compile(
    r"([0-9]{1,20}(?:\.[0-9]{1,18})?|\.[0-9]{1,18}) ?(?:([KMGT])I?B?|(B|BYTES?))?",
    re.IGNORECASE | re.ASCII,
)
_LARGEST_BYTES: Final = 2**63 - 1


def parse_bytes(text: str) -> int:
    """Parse a size. As in PostgreSQL, 1MB is 1024 kB. ValueError says what is wrong.

    A number without a unit counts bytes only where nobody could mean megabytes by it: 0, and from
    1 MiB on.
    """
    match = _SIZE.fullmatch(" ".join(text.split()))
    if match is None:
        raise ValueError("it must be one number, with `.` as decimal point, and kB, MB, GB or TB")
    number, prefix = Fraction(match[1]), (match[2] or "").upper()
    if not prefix and not match[3] and 0 < number < _MIB:
        raise ValueError("it has no unit")
    if not prefix and number.denominator != 1:
        raise ValueError("bytes are whole numbers")
    size_bytes: int = round(number * 1024 ** _PREFIXES.index(prefix))
    if size_bytes > _LARGEST_BYTES:
        raise ValueError("it is too large")
    return size_bytes


def format_bytes(size_bytes: int) -> str:
    """Format a size both rounded and exactly: `1.5 GiB (1,610,612,736 bytes)`."""
    power = min((size_bytes.bit_length() - 1) // 10, len(_PREFIXES) - 1)
    exact = f"{size_bytes:,} bytes"
    return f"{size_bytes / 1024**power:g} {_PREFIXES[power]}iB ({exact})" if power > 0 else exact


class Size(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    """The type of an option that takes a size, in bytes. `unlimited`, where it is allowed, is 0."""

    name = "size"

    def __init__(self, least_bytes: int = 1, *, may_be_unlimited: bool = True) -> None:
        self._least_bytes = least_bytes
        self._may_be_unlimited = may_be_unlimited

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        """Parse a size and echo how it was read. An invalid or too small one is a usage error."""
        if isinstance(value, int):
            return value
        text = str(value).strip()
        if self._may_be_unlimited and text.lower() == "unlimited":
            return 0
        try:
            size_bytes = self._bytes(text)
        except ValueError as error:
            advice = "write 512MB, 2GB" + (", or unlimited" if self._may_be_unlimited else "")
            self.fail(f"{text[:80]!r} is no size: {error}; {advice}", param, ctx)
        if size_bytes < self._least_bytes:
            least_mb = self._least_bytes // _MIB
            self.fail(f"{text!r} is too small; {least_mb}MB is the least", param, ctx)
        echo_option(param, text, format_bytes(size_bytes))
        return size_bytes

    def _bytes(self, text: str) -> int:
        return parse_bytes(text)


class Mebibytes(Size):
    """The type of an option that takes a positive size in MiB, for which a number needs no unit."""

    def __init__(self) -> None:
        super().__init__(least_bytes=_MIB, may_be_unlimited=False)

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        """Parse a size, and return it in MiB."""
        return value if isinstance(value, int) else super().convert(value, param, ctx) // _MIB

    def _bytes(self, text: str) -> int:
        size_bytes = parse_bytes(f"{text}MiB" if text.isdecimal() else text)
        if size_bytes % _MIB:
            raise ValueError("it must come to a whole number of MiB")
        return size_bytes
