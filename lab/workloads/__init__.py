"""Clients that can prove something: each transaction says what it did and what it saw.

A workload names its steps with words of its own. By these the checkers know what they can judge.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from lab.workloads.append import Append
from lab.workloads.bank import Bank
from lab.workloads.elements import Elements
from lab.workloads.ledger import Ledger
from lab.workloads.pgbench import Pgbench
from lab.workloads.register import Register
from lab.workloads.script import Script
from lab.workloads.workload import TransactionError, Workload

__all__ = ["KINDS", "TransactionError", "Workload"]

KINDS: Mapping[str, type[Workload]] = MappingProxyType(
    {
        "append": Append,
        "bank": Bank,
        "ledger": Ledger,
        "register": Register,
        "set": Elements,
        "script": Script,
        "pgbench": Pgbench,
    }
)
"""By the name that an experiment's file has for them."""
