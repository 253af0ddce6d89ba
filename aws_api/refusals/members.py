"""What AWS refuses in the calls for the members of a DB cluster."""

from __future__ import annotations

from typing import Final

from aws_api.refusals import Refusal

REPEATED_OPTION: Final = Refusal(
    what="A cluster's retention, backup window or security groups in `ModifyDBInstance`, even "
    "unchanged",
    code="InvalidParameterCombination",
    source="https://github.com/crossplane-contrib/provider-aws/issues/1799",
)

REFUSALS: Final = (REPEATED_OPTION,)
