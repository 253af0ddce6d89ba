"""The setting that turns Aurora's refusals into log lines. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

SETTING: Final = "boreal.like_aurora"
VARIABLE: Final = "BOREAL_LIKE_AURORA"
_OFF: Final = frozenset({"0", "false", "no", "off"})


def is_on(settings: Mapping[str, str]) -> bool:
    """Whether a cluster with these settings refuses what Aurora refuses."""
    return settings.get(SETTING, "").lower() not in _OFF


def as_settings(*, asked: bool | None) -> dict[str, str]:
    """The settings that `--like-aurora` or `--no-like-aurora` stands for; none without either."""
    return {} if asked is None else {SETTING: str(int(asked))}


def of_new_fleet(environment: Mapping[str, str], *, asked: bool | None) -> bool:
    """Whether a new fleet is like Aurora: as `asked`, else unless the environment opts out."""
    return environment.get(VARIABLE, "").lower() not in _OFF if asked is None else asked
