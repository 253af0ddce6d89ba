"""The kinds of rows in the table of differences."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

GUIDE: Final = "https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/"
GITHUB: Final = "https://github.com/"
OPT_OUT: Final = "To allow it here, run `boreal settings boreal.like_aurora=0`."
"""The remedy of a refusal that no parameter ends on Aurora."""
_OFF: Final = frozenset({"0", "off", "false", "no"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """Something that a stock server accepts and Aurora refuses."""

    rule: str
    """The refusal's name, by which the server's check finds it in the table."""
    what: str
    """What is refused, in the manual's Markdown."""
    code: str
    """Aurora's SQLSTATE, or its error number in MySQL."""
    message: str
    """Aurora's message. `%s` stands for the object's name."""
    source: str
    """The URL of the page that documents or reports the refusal."""
    example: str
    """An example: statements for the master user, separated by `;`, of which the last is
    refused.
    """
    objects: tuple[str, ...] = ()
    """The names of the objects to which the refusal applies. If it is empty, the refusal applies to
    every object that the server's check finds.
    """
    exceptions: tuple[str, ...] = ()
    """The names of the only objects that are exempt from the refusal. It is an alternative to
    `objects`.
    """
    unless: str = ""
    """A parameter that ends the refusal once the user has turned it on."""
    remedy: str = OPT_OUT
    """How to allow it. MySQL's errors have no hint, so there it follows the message."""
    only_with: tuple[tuple[str, str], ...] = ()
    """The settings, as names and values, that the server needs for this refusal to occur."""
    on_reader: bool = False
    """Whether the example must be run on a reader."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Default:
    """A parameter whose default on Aurora differs from a stock server's."""

    name: str
    value: str
    """Aurora's default value, as its default parameter group shows it."""
    source: str
    """The URL of the page that documents or reports the default."""
    from_major: int = 0
    """The first major version of PostgreSQL that has this default."""
    only_version: str = ""
    """The only version of Aurora MySQL that has this default, 3 or 8.4; empty: both."""


def in_force(refusals: Iterable[Refusal], settings: Mapping[str, str]) -> list[Refusal]:
    """The refusals that hold in a cluster whose user has chosen those `settings`."""
    return [each for each in refusals if settings.get(each.unless, "0").lower() in _OFF]
