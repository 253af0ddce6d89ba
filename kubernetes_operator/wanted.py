"""What a BorealCluster asks for. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from boreal.client.recovery_target import RecoveryTarget, parse
from boreal.engines.postgres import settings
from boreal.errors import BadUsage
from boreal.names import FIRST, check_name

GROUP = "boreal.dev"
VERSION = "v1"
PLURAL = "borealclusters"


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """One cluster. Its schema (deploy/k8s/base/cluster-resource.yaml) has checked the types."""

    name: str
    instances: int
    """0: it rests."""
    source: str
    """The cluster it begins as; empty: with a database of its own."""
    moment: RecoveryTarget | None
    """As of when. None: it has begun already, at a time that only an earlier release could read."""
    settings: Mapping[str, str]
    resources: Mapping[str, Any]
    """Of each instance; empty: as the first cluster's."""


def read(name: str, spec: Mapping[str, Any], made_at: datetime, *, begun: bool = False) -> Wanted:
    """Read a resource's spec. BadUsage.

    "10 minutes ago" means before `made_at`, however often it is tried. `begun`: the cluster
    has been created, so that `from.at`, which cannot be changed, does not matter any more.
    """
    if name == FIRST:
        raise BadUsage(f"{FIRST} is the first cluster, which the manifests make; take another name")
    check_name(name)
    begins = spec.get("from") or {}
    at = begins.get("at", "")
    if at and not begins.get("cluster"):
        raise BadUsage("`from.at` is a time of a cluster: name it in `from.cluster`")
    if snapshot := spec.get("lastSnapshot"):
        check_last_snapshot(snapshot, name)
    return Wanted(
        name=name,
        instances=spec.get("instances", 1),
        source=begins.get("cluster", ""),
        moment=_moment(at, made_at, begun=begun),
        settings=_admitted(spec.get("settings") or {}),
        resources=spec.get("resources") or {},
    )


def check_last_snapshot(snapshot: str, cluster: str) -> None:
    """Raise BadUsage if the cluster's last snapshot cannot have that name."""
    try:
        check_name(snapshot)
    except BadUsage as error:
        raise BadUsage(f"`lastSnapshot`: {error.message}") from None
    if snapshot in {cluster, FIRST}:
        raise BadUsage(f"`lastSnapshot`: {snapshot} is the name of a cluster; take another one")


def _moment(at: str, made_at: datetime, *, begun: bool) -> RecoveryTarget | None:
    try:
        return parse(at, made_at) if at else RecoveryTarget()
    except BadUsage:
        if begun:
            return None
        raise


def _admitted(chosen: Mapping[str, str]) -> Mapping[str, str]:
    try:
        if misread := [name for name in chosen if "=" in name]:
            raise BadUsage(f"{misread[0][:80]!r} is no name of a setting")
        # As the instance will read its options.
        settings.admit(settings.parse(f"{name}={value}" for name, value in chosen.items()))
    except BadUsage as error:
        raise BadUsage(f"`settings`: {error.message}") from None
    return chosen
