"""The changes of parameter groups that AWS refuses."""

from __future__ import annotations

from typing import Final

from aws_api.refusals import Refusal

MOST_PARAMETERS: Final = 20
LOG_LINE_PREFIXES: Final = ("%t:%r:%u@%d:[%p]:", "%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a:")

IMMEDIATE_STATIC: Final = Refusal(
    what="`ApplyMethod=immediate` for a static parameter, which is Terraform's default",
    code="InvalidParameterCombination",
    source="https://github.com/terraform-aws-modules/terraform-aws-rds/issues/349",
)
TOO_MANY_PARAMETERS: Final = Refusal(
    what=f"more than {MOST_PARAMETERS} parameters in one change or reset of a parameter group",
    code="InvalidParameterValue",
    source="https://docs.aws.amazon.com/AmazonRDS/latest/APIReference/API_ModifyDBClusterParameterGroup.html",
)
DEFAULT_GROUP: Final = Refusal(
    what="a change or reset of a default parameter group, even with `--no-like-aurora`",
    code="InvalidParameterValue",
    source="https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/USER_WorkingWithDBClusterParamGroups.html",
)
OTHER_LOG_LINE_PREFIX: Final = Refusal(
    what="a `log_line_prefix` other than [Aurora's two](monitoring.md#log-parameters)",
    code="InvalidParameterValue",
    source="https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/USER_LogAccess.Concepts.PostgreSQL.overview.parameter-groups.html",
)

REFUSALS: Final = (IMMEDIATE_STATIC, TOO_MANY_PARAMETERS, DEFAULT_GROUP, OTHER_LOG_LINE_PREFIX)
