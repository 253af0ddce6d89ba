"""Monitoring options: Performance Insights, Enhanced Monitoring and log exports. Pure.

Log exports belong to the cluster. The other two can be set for each instance, unless the cluster
has them on: then its values hold for all its instances. No change restarts anything.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from aws_api.engines.interface import Engine
from aws_api.wire.errors import AwsError

Options = Mapping[str, Any]

INSIGHTS: Final = "PerformanceInsightsEnabled"
RETENTION: Final = "PerformanceInsightsRetentionPeriod"
KEY: Final = "PerformanceInsightsKMSKeyId"
INTERVAL: Final = "MonitoringInterval"
ROLE: Final = "MonitoringRoleArn"
MODE: Final = "DatabaseInsightsMode"
EXPORTS: Final = "EnabledCloudwatchLogsExports"

_ENABLE_INSIGHTS: Final = "EnablePerformanceInsights"
_ENABLE_EXPORTS: Final = "EnableCloudwatchLogsExports"
_CHANGE_EXPORTS: Final = "CloudwatchLogsExportConfiguration"
PARAMETERS: Final = (
    *(_ENABLE_INSIGHTS, RETENTION, KEY, INTERVAL, ROLE, MODE),
    *(_ENABLE_EXPORTS, _CHANGE_EXPORTS),
)
"""The request parameters for monitoring, which `cluster_changes` and `instance_changes` handle."""

_FEATURES: Final = {INSIGHTS: (INSIGHTS, RETENTION, KEY), INTERVAL: (INTERVAL, ROLE)}
"""The options of Performance Insights and of Enhanced Monitoring, each group under the option that
switches the feature on.
"""
_DEFAULT_RETENTION_DAYS: Final = 7
_ADVANCED_RETENTION_DAYS: Final = 31
"""The least retention of the advanced mode. AWS documents 465 days, but takes 31."""
_RETENTION_DAYS: Final = frozenset({7, *range(31, 24 * 31, 31), 731})
_INTERVALS_S: Final = (0, 1, 5, 10, 15, 30, 60)
_MAX_KEY_CHARACTERS: Final = 2048
_ROLE_ARN: Final = re.compile(r"arn:aws:iam::\d{12}:role/[!-~]{1,576}", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class Monitoring:
    """The monitoring settings of an instance, which decide what is collected from it."""

    insights: bool
    insights_retention_days: int
    interval_s: int
    """The sampling interval of Enhanced Monitoring; 0 if that is off."""
    log_exports: frozenset[str]


def effective(cluster: Options, instance: Options) -> Monitoring:
    """An instance's monitoring settings, from its cluster's options and its own."""
    found = effective_options(cluster, instance)
    return Monitoring(
        insights=found[INSIGHTS],
        insights_retention_days=found[RETENTION] or _DEFAULT_RETENTION_DAYS,
        interval_s=found[INTERVAL],
        log_exports=frozenset(found[EXPORTS] or ()),
    )


def effective_options(cluster: Options, instance: Options) -> dict[str, Any]:
    """An instance's effective monitoring options, as members of a DBInstance; None where unset."""
    found = {
        name: (cluster if cluster.get(switch) else instance).get(name)
        for switch, names in _FEATURES.items()
        for name in names
    }
    return found | {
        INSIGHTS: bool(found[INSIGHTS]),
        INTERVAL: found[INTERVAL] or 0,
        MODE: cluster[MODE],
        EXPORTS: cluster.get(EXPORTS),
    }


def cluster_changes(present: Options, parameters: Options, engine: Engine) -> dict[str, Any]:
    """The monitoring options that a call sets on a cluster; None removes one. Raises AwsError."""
    changes = _insights(present, parameters) | _enhanced(present, parameters)
    changes |= _exports(present, parameters, engine)
    if MODE in parameters:
        changes[MODE] = parameters[MODE]
    after = {**present, **changes}
    if after.get(MODE) == "advanced" and (after.get(RETENTION) or 0) < _ADVANCED_RETENTION_DAYS:
        raise _combination(
            f"The advanced {MODE} requires {_ENABLE_INSIGHTS} and a {RETENTION} of at least "
            f"{_ADVANCED_RETENTION_DAYS} days."
        )
    return changes


def overridden(changes: Options) -> dict[str, None]:
    """The monitoring options to remove from instances, each mapped to None, because `changes` set
    the same features on their cluster.
    """
    return {name: None for switch in _FEATURES.keys() & changes for name in _FEATURES[switch]}


def instance_changes(cluster: Options, present: Options, parameters: Options) -> dict[str, Any]:
    """The monitoring options that a call sets on an instance; None removes one. Raises AwsError."""
    if parameters.get(_ENABLE_EXPORTS) or any(parameters.get(_CHANGE_EXPORTS, {}).values()):
        raise _combination("The DB instance is a member of a DB cluster. Export logs for that.")
    if parameters.get(MODE, cluster[MODE]) != cluster[MODE]:
        raise _combination(f"The DB instance is a member of a DB cluster. Set {MODE} for that.")
    changes: dict[str, Any] = {}
    for switch, feature in ((INSIGHTS, _insights), (INTERVAL, _enhanced)):
        if not cluster.get(switch):
            changes |= feature(present, parameters)
            continue
        for name, value in feature(cluster, parameters).items():
            if value != cluster.get(name):
                raise _combination(
                    f"{_ENABLE_INSIGHTS if name == INSIGHTS else name} conflicts with the cluster "
                    "level parameter. Change it with ModifyDBCluster."
                )
    return changes


def _insights(present: Options, parameters: Options) -> dict[str, Any]:
    if not parameters.keys() & {_ENABLE_INSIGHTS, RETENTION, KEY}:
        return {}
    if not parameters.get(_ENABLE_INSIGHTS, present.get(INSIGHTS)):
        for name in (RETENTION, KEY):
            if _is_new(name, present, parameters):
                raise _combination(f"To set {name}, {_ENABLE_INSIGHTS} must be true.")
        return {INSIGHTS: False, RETENTION: None, KEY: None}
    days = parameters.get(RETENTION, present.get(RETENTION) or _DEFAULT_RETENTION_DAYS)
    if days not in _RETENTION_DAYS:
        raise _invalid(f"Invalid {RETENTION}: {days}. It is 7, 731, or 31 times 1 to 23 months.")
    if len(parameters.get(KEY, "")) > _MAX_KEY_CHARACTERS:
        raise _invalid(f"{KEY} has {_MAX_KEY_CHARACTERS} characters at the most.")
    if present.get(KEY) and _is_new(KEY, present, parameters):
        raise _combination(f"You can't change {KEY} while Performance Insights is on.")
    return {INSIGHTS: True, RETENTION: days, KEY: parameters.get(KEY) or present.get(KEY)}


def _enhanced(present: Options, parameters: Options) -> dict[str, Any]:
    if not parameters.keys() & {INTERVAL, ROLE}:
        return {}
    interval_s = parameters.get(INTERVAL, present.get(INTERVAL) or 0)
    if interval_s not in _INTERVALS_S:
        allowed = ", ".join(map(str, _INTERVALS_S))
        raise _invalid(f"Invalid {INTERVAL}: {interval_s}. It is one of {allowed}.")
    if not interval_s:
        if _is_new(ROLE, present, parameters):
            raise _combination(
                f"You must specify a {INTERVAL} value other than 0 when you specify a {ROLE} value."
            )
        return {INTERVAL: 0, ROLE: None}
    role = parameters.get(ROLE) or present.get(ROLE)
    if not role:
        raise _combination(f"A {ROLE} value is required if you specify a {INTERVAL} other than 0.")
    if not _ROLE_ARN.fullmatch(role):
        raise _invalid(f"{ROLE} must have the form arn:aws:iam::ACCOUNT:role/NAME.")
    return {INTERVAL: interval_s, ROLE: role}


def _is_new(name: str, present: Options, parameters: Options) -> bool:
    """Whether a call gives an option a non-empty value that differs from its present one.

    Terraform repeats a feature's other values, or sends empty ones, when it switches it off.
    """
    return bool(parameters.get(name)) and parameters[name] != present.get(name)


def _exports(present: Options, parameters: Options, engine: Engine) -> dict[str, Any]:
    change = parameters.get(_CHANGE_EXPORTS, {})
    enabled = {*parameters.get(_ENABLE_EXPORTS, ()), *change.get("EnableLogTypes", ())}
    disabled = set(change.get("DisableLogTypes", ()))
    for kind in sorted((enabled | disabled) - {*engine.log_types}):
        raise _combination(
            f"You cannot use the log type '{kind[:64]}' with {engine.name}. The supported "
            f"types are: {', '.join(engine.log_types)}."
        )
    if both := enabled & disabled:
        raise _combination(f"You cannot both enable and disable the log type '{min(both)}'.")
    if not enabled | disabled:
        return {}
    return {EXPORTS: sorted({*(present.get(EXPORTS) or ()), *enabled} - disabled) or None}


def _combination(message: str) -> AwsError:
    return AwsError("InvalidParameterCombination", message)


def _invalid(message: str) -> AwsError:
    return AwsError("InvalidParameterValue", message)
