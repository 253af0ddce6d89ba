"""The command-line options about capacity."""

from __future__ import annotations

import click

from boreal.capacity import CapacityRange
from boreal.errors import BadUsage

RANGE_HELP = (
    "Serverless: each instance's CPU and memory follow its load, between so many ACUs (2 GiB and "
    "a quarter of a CPU each), such as 0.5:16. With a MIN of 0 the cluster pauses when idle."
)


class Range(click.ParamType[CapacityRange]):
    """MIN:MAX."""

    name = "min:max"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> CapacityRange:
        """Parse it; a click usage error if it is no range."""
        try:
            return CapacityRange.parse(str(value))
        except BadUsage as error:
            self.fail(error.message, param, ctx)


capacity_option = click.option("--capacity", type=Range(), help=RANGE_HELP)
