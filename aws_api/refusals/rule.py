"""Rows of the table that recognize their own requests, and the conditions that they use. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from aws_api import names
from aws_api.rds.inventory import Inventory
from aws_api.rds.options import STANDALONE
from aws_api.rds.resources import Cluster, Instance
from aws_api.refusals import Refusal
from aws_api.wire.errors import AwsError

VALUE: Final = "InvalidParameterValue"
COMBINATION: Final = "InvalidParameterCombination"


@dataclass(frozen=True, kw_only=True)
class Request:
    """A call as the rules see it."""

    service: str
    """The service's signing name, such as `rds` or `monitoring`."""
    operation: str
    parameters: Mapping[str, Any]
    inventory: Inventory | None = None
    """RDS's resources, for a call of RDS that creates or changes a database."""

    @cached_property
    def instance(self) -> Instance | None:
        """The existing DB instance that the call names."""
        name = names.plain(self.parameters.get("DBInstanceIdentifier", ""))
        is_new = self.operation.startswith(("CreateDBInstance", "Restore"))
        return self.inventory.instances.get(name) if self.inventory and not is_new else None

    @cached_property
    def cluster(self) -> Cluster | None:
        """The existing DB cluster that the call acts on or copies. For an RDS instance, it is the
        cluster behind it.
        """
        if self.instance or not self.inventory or self.operation == "CreateDBCluster":
            return self.instance.cluster if self.instance else None
        given = self.parameters
        with suppress(AwsError):  # the handler reports that it is missing
            if "SourceDbClusterResourceId" in given:
                return self.inventory.restorable(given["SourceDbClusterResourceId"])
            for name in ("SourceDBClusterIdentifier", "Source", "DBClusterIdentifier"):
                if name in given:
                    return self.inventory.cluster(given[name])
        return None

    @property
    def engine(self) -> str:
        """AWS's name of the engine that the call is about; empty if that is unknown."""
        own = self.cluster.instance_engine.name if self.cluster else ""
        return str(self.parameters.get("Engine", own))

    @cached_property
    def stored(self) -> Mapping[str, Any]:
        """The present options of the database that a Modify call changes; else empty."""
        if not (self.cluster and self.operation.startswith("Modify")):
            return {}
        own = self.instance.options if self.instance else {}
        return {**self.cluster.options, **self.cluster.options.get(STANDALONE, {}), **own}

    def values(self, *paths: str) -> list[Any]:
        """The values at paths such as `Tags.Key`, in which a list stands for its members.

        A parameter that repeats its stored value is left out, so that a resource which breaks a
        rule can still be changed in other respects.
        """
        changed = {name: x for name, x in self.parameters.items() if x != self.stored.get(name)}
        found: list[Any] = []
        for path in paths:
            level: list[Any] = [changed]
            for name in path.split("."):
                members = [each[name] for each in level if name in each]
                level = [x for each in members for x in (each if type(each) is list else [each])]
            found += level
        return found


Condition = Callable[[Request], object]
"""A function that returns what is wrong with a request, such as a value, or else a false value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule(Refusal):
    """A refusal that `table.check` enforces before the call's handler runs."""

    calls: str
    """A regular expression for the calls to check, each written `service:Operation`."""
    when: Condition
    message: str
    """The cause and the remedy. `{}` stands for what `when` has returned."""


def where(is_wrong: Callable[[Any], object], *paths: str) -> Condition:
    """The condition that a value at one of the paths is wrong. It returns that value, quoted."""
    return lambda request: next((repr(x) for x in request.values(*paths) if is_wrong(x)), "")


def outside(allowed: Container[object], *paths: str) -> Condition:
    """The condition that a value at one of the paths is not among the allowed ones."""
    return where(lambda value: value not in allowed, *paths)


def unlike(pattern: str, *paths: str) -> Condition:
    """The condition that a text at one of the paths does not match a regular expression."""
    return where(lambda text: not re.fullmatch(pattern, text, re.DOTALL), *paths)


def without(path: str, *needed: str) -> Condition:
    """The condition that a parameter has a value, and that none of the `needed` ones has."""
    return lambda request: any(request.values(path)) and not any(request.values(*needed))
