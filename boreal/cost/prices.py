"""The price file: TOML, with one table for each of Aurora's two storage types."""

from __future__ import annotations

import os
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any, Final

from boreal.errors import BadUsage
from boreal.model.instance_class import parse_class
from boreal.system import user_text

BUNDLED: Final = Path(__file__).with_name("prices.toml")
VARIABLE: Final = "BOREAL_PRICES"
_MAX_BYTES: Final = 1 << 18
_MAX_PRICE: Final = 1e12
_RATES: Final = ("gib_month", "million_ios", "acu_hour")


@dataclass(frozen=True, slots=True, kw_only=True)
class Rates:
    """The prices of one storage type."""

    gib_month: float
    million_ios: float
    acu_hour: float
    instance_hour: Mapping[str, float]

    def of_class(self, name: str) -> float | None:
        """The hourly price of an instance class: as listed, or scaled from another size in its
        family.

        None if neither is listed.
        """
        if name in self.instance_hour:
            return self.instance_hour[name]
        wanted = parse_class(name)
        for listed, price in self.instance_hour.items():
            known = parse_class(listed)
            if wanted and known and known.family == wanted.family:
                return price * wanted.shares / known.shares
        return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Prices:
    """The content of a price file."""

    date: date
    region: str
    currency: str
    standard: Rates
    io_optimized: Rates


def load(path: Path | None = None) -> Prices:
    """Read the prices from `path`, else $BOREAL_PRICES, else the bundled file. Raises BadUsage."""
    path = path or Path(os.environ.get(VARIABLE) or BUNDLED)
    try:
        return parse(user_text.read(path, _MAX_BYTES))
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise BadUsage(
            f"the prices in {path} cannot be read: {reason}. "
            "`boreal cost --print-prices` prints a valid file"
        ) from error


def parse(text: str) -> Prices:
    """Parse and validate a price file. Raises ValueError, which names the line or the key."""
    try:
        content = tomllib.loads(text)
    except RecursionError:
        raise ValueError("a value is nested too deeply") from None
    _check_keys(content, ("date", "region", "currency", "standard", "io_optimized"), "")
    if type(content["date"]) is not date:
        raise ValueError("date must be written as 2026-08-01, without quotes")
    for key in ("region", "currency"):
        if not (isinstance(content[key], str) and content[key].isprintable()):
            raise ValueError(f"{key} must be text in quotes")
    return Prices(
        date=content["date"],
        region=content["region"],
        currency=content["currency"],
        standard=_rates(content["standard"], "standard"),
        io_optimized=_rates(content["io_optimized"], "io_optimized"),
    )


def _rates(table: Any, name: str) -> Rates:
    _check_keys(table, (*_RATES, "instance_hour"), f"{name}.")
    classes = table["instance_hour"]
    if not isinstance(classes, dict) or not all(map(parse_class, classes)):
        raise ValueError(f'[{name}.instance_hour] takes lines such as "db.r6g.large" = 0.26')
    return Rates(
        **{key: _price(table[key], f"{name}.{key}") for key in _RATES},
        instance_hour={key: _price(value, f"{name}: {key}") for key, value in classes.items()},
    )


def _check_keys(table: Any, keys: Collection[str], prefix: str) -> None:
    given = table.keys() if isinstance(table, dict) else set()
    if unknown := sorted(given - set(keys)):
        raise ValueError(f"{prefix + unknown[0]!r} is unknown; the keys are {', '.join(keys)}")
    if missing := [key for key in keys if key not in given]:
        raise ValueError(f"{prefix}{missing[0]} is missing")


def _price(value: Any, key: str) -> float:
    if type(value) not in {int, float} or not 0 <= value <= _MAX_PRICE:
        raise ValueError(f"{key} must be a number from 0 to {_MAX_PRICE:g}, without quotes")
    return float(value)
