"""The command-line options about capacity."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from boreal.errors import BadUsage
from boreal.model.capacity import MAX_ACU, STEP_ACU, CapacityRange, InstanceCapacity, Kind

_RANGE_HELP = (
    "Make the instances serverless: their CPU and memory scale with the load, within this range of "
    "Aurora capacity units (ACUs), such as 0.5:16. One ACU is 2 GiB of memory and a quarter of a "
    "CPU. If MIN is 0, the cluster pauses when it is idle."
)


def parse_instance_capacity(text: str) -> InstanceCapacity:
    """Parse an instance's capacity: `serverless`, `provisioned` or ACUs. Raises BadUsage."""
    if text in tuple(Kind):
        return Kind(text)
    try:
        return CapacityRange.parse(f"{text}:{text}").max_acu
    except BadUsage:
        raise BadUsage(
            f"{text[:80]!r} is not a valid instance capacity; write serverless, provisioned, or a "
            f"number of ACUs from {STEP_ACU} to {MAX_ACU} in steps of {STEP_ACU}. A range can be "
            "set only for the whole cluster"
        ) from None


class _Range(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    name = "min:max"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> CapacityRange:
        try:
            return CapacityRange.parse(str(value))
        except BadUsage as error:
            self.fail(error.message, param, ctx)


def capacity_option[F: Callable[..., Any]](default: str = "unlimited") -> Callable[[F], F]:
    """The decorator for the option `--capacity MIN:MAX`. `default` is for the help text."""
    return click.option("--capacity", type=_Range(), help=f"{_RANGE_HELP}  [default: {default}]")
