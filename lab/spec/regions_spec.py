"""The section `regions` of an experiment file. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from boreal.errors import BadUsage
from boreal.model.regions import DEFAULT_REGION, MAX_SECONDARIES, check_region
from lab.spec.document import Value

PRIMARY, SECONDARY = "primary", "secondary"
"""The fault targets that stand for the region with that role when the fault begins."""
_MAX_ROUND_TRIP_S = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionsSpec:
    """The initial regions of a global cluster: a primary and one to five distinct secondaries."""

    primary: str
    secondaries: Mapping[str, int]
    """The number of readers of each secondary region, which is headless with 0."""
    round_trip_s: float

    @property
    def names(self) -> tuple[str, ...]:
        """All regions, the primary first."""
        return self.primary, *self.secondaries

    @property
    def targets(self) -> tuple[str, ...]:
        """The words by which a fault names a region."""
        return PRIMARY, SECONDARY, *self.names


def parse_regions(value: Value, max_readers: int) -> RegionsSpec:
    """Parse the `regions` section of an experiment file. Raises BadUsage with the line."""
    fields = value.fields(("primary", "secondaries", "round-trip"))
    primary = DEFAULT_REGION
    if "primary" in fields:
        primary = _name(fields["primary"].text(), fields["primary"])
    if "secondaries" not in fields:
        value.refuse("`secondaries` is missing; add `secondaries: {us-east-2: {readers: 1}}`")
    given = fields["secondaries"].fields()
    if not 1 <= len(given) <= MAX_SECONDARIES:
        fields["secondaries"].refuse(f"there must be 1 to {MAX_SECONDARIES} secondaries")
    if primary in given:
        given[primary].refuse(f"{primary} is the primary; choose another region, or set `primary`")
    round_trip = fields.get("round-trip")
    return RegionsSpec(
        primary=primary,
        secondaries={_name(name, its): _readers(its, max_readers) for name, its in given.items()},
        round_trip_s=round_trip.duration_s(0, _MAX_ROUND_TRIP_S) if round_trip else 0.0,
    )


def _name(name: str, place: Value) -> str:
    try:
        return check_region(name)
    except BadUsage as error:
        place.refuse(error.message)


def _readers(value: Value, most: int) -> int:
    fields = {} if value.is_empty else value.fields(("readers",))
    return fields["readers"].count(0, most) if "readers" in fields else 1
