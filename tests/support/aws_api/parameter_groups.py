"""Facts about Aurora's parameters and about public parameter groups, and a way to set many."""

from __future__ import annotations

from configparser import ConfigParser
from itertools import batched
from pathlib import Path


def _sections(file):
    parser = ConfigParser(interpolation=None)
    parser.read(Path(__file__).with_name(file))
    return {name: dict(parser[name]) for name in parser.sections()}


PUBLIC_GROUPS = _sections("public_parameter_groups.ini")
"""The values of each group, by its family, tool and name, which spaces separate."""
APPLY_TYPES = {
    family: {name: kind for kind, names in kinds.items() for name in names.split()}
    for family, kinds in _sections("aurora_parameters.ini").items()
}
"""Aurora's ApplyType of each modifiable parameter, by family."""


def changes(values):
    """The `Parameters` of the calls that set these values: 20 in each, as Terraform sends them."""
    given = (
        {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
        for name, value in values.items()
    )
    return [list(batch) for batch in batched(given, 20, strict=False)]
