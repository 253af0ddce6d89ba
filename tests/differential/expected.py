"""The refusals that the test accepts. tests/differential/README.md lists the differences."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum, auto


class Remedy(Enum):
    DELETE_INTEGRATION = auto()
    LEAVE_GLOBAL_CLUSTER = auto()
    ENABLE_LOGICAL_REPLICATION = auto()
    START_OVER = auto()
    """Without changes of the schema or of accounts this time."""


@dataclass(frozen=True)
class Refusal:
    operations: str
    pattern: str
    reason: str
    remedy: Remedy | str
    """A string names an SQL script. The refused call is repeated afterwards."""


REFUSALS = (
    Refusal(
        "blue-green logical-import zero-etl",
        r"[._]logical_replication|binlog_format|log_bin is OFF|enhanced_binlog",
        "Aurora needs parameters for logical replication",
        Remedy.ENABLE_LOGICAL_REPLICATION,
    ),
    Refusal(
        "blue-green major-upgrade",
        r"integration",
        "the integration's position is in the former volume",
        Remedy.DELETE_INTEGRATION,
    ),
    Refusal(
        "backtrack blue-green major-upgrade pause",
        r"global cluster",
        "a secondary follows one running volume",
        Remedy.LEAVE_GLOBAL_CLUSTER,
    ),
    Refusal(
        "blue-green",
        r"REPLICA IDENTITY FULL",
        "logical replication cannot find the rows of a table without a key",
        "replica-identities",
    ),
    Refusal(
        "blue-green",
        r"unlogged.*staging",
        "unlogged rows are not replicated",
        "empty-unlogged",
    ),
    Refusal(
        "stock-import",
        r"unlogged.*staging",
        "unlogged rows are not in a stock server's WAL",
        "log-unlogged",
    ),
    Refusal(
        "logical-import",
        r"refused: .*large objects",
        "large objects are not replicated",
        "drop-large-objects",
    ),
    Refusal(
        "blue-green logical-import stock-import",
        r"differ.*visits|visits.*differ",
        "a stored column that was computed in another time zone cannot be reproduced",
        "recompute-visits",
    ),
    Refusal(
        "blue-green logical-import stock-import",
        r"replication (carries neither|does not carry)|starts with blue's result",
        "the replica cannot repeat this change of the schema or of accounts",
        Remedy.START_OVER,
    ),
)


def find_refusal(operation, message, *, migrated):
    """The expected refusal with this message. `migrated`: the schema or accounts have changed."""
    for refusal in REFUSALS:
        matches = operation in refusal.operations.split() and re.search(refusal.pattern, message)
        if matches and (migrated or refusal.remedy is not Remedy.START_OVER):
            return refusal
    return None
