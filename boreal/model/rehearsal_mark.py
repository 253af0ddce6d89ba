"""The mark by which the AWS API recognizes the calls of a program under `boreal exec`. Pure.

AWS's SDKs copy a variable into the User-Agent header of each call, whichever key signs it. The mark
holds all that the API needs to know, so no state outlives the program.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

VARIABLE: Final = "AWS_SDK_UA_APP_ID"
"""The SDKs' variable for an application's id, which may have 50 characters."""
_IN_USER_AGENT: Final = re.compile(r"\bapp[/#]boreal\.([0-9a-f]{32})\.([0-9]{1,5})\.(name|ip)\b")


@dataclass(frozen=True, slots=True, kw_only=True)
class RehearsalMark:
    """Where a program's private endpoints serve."""

    uid: str
    """The cluster's `ClusterSpec.uid`. The program may also call other fleets, with equal names."""
    port: int
    addresses: bool
    """Whether the program needs loopback addresses instead of host names."""

    def __str__(self) -> str:
        return f"boreal.{self.uid}.{self.port}.{'ip' if self.addresses else 'name'}"


def mark_in(user_agent: str) -> RehearsalMark | None:
    """The mark in a User-Agent header, if it has one."""
    if not (found := _IN_USER_AGENT.search(user_agent)):
        return None
    return RehearsalMark(uid=found[1], port=int(found[2]), addresses=found[3] == "ip")
