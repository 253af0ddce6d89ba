"""The fields that only AWS has: a JSON object in the attribute `aws` of a spec. Pure.

Field names are the stored keys. A resource that another front end created has no such attribute.
Keys that another release wrote are ignored when reading, and preserved by every change.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import astuple, dataclass, field, replace
from typing import Any, overload

from boreal.model.identifiers import AWS_ATTRIBUTE
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, CustomEndpoint, InstanceSpec
from boreal.rpc.generated.regions_pb2 import GlobalCluster

Spec = ClusterSpec | InstanceSpec | CustomEndpoint | GlobalCluster


@dataclass(frozen=True, slots=True)
class Transition:
    """The status, such as `creating`, that an instance shows from the call that starts it until it
    serves. Stored as a list.
    """

    status: str
    since: float
    """When the transition began, in Unix time; 0 during a restore, which has no time limit."""


@dataclass(frozen=True, slots=True)
class BranchFields:
    """The fields that mark a clone as a branch. Stored as a list."""

    name: str
    root: str
    """The resource id of the DB cluster that the branch belongs to."""
    source: str
    """The resource id of the DB cluster or the branch that this branch was created from."""
    expires_at: float
    """When the branch expires and is deleted, in Unix time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceFields:
    """The AWS-only fields common to clusters, snapshots, instances and custom endpoints."""

    name: str = ""
    """The resource's identifier, if it was set through the RDS API."""
    resource_id: str = ""
    created_at: float = 0.0
    options: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFields(ResourceFields):
    """The AWS-only fields of a DB cluster. `resources.Database` explains them."""

    master_username: str = ""
    database: str | None = None
    """The cluster's DatabaseName; None to inherit that of the cluster's source."""
    set_up_at: float = 0.0
    branch: BranchFields | None = None
    has_proxy: bool = False
    """Whether the cluster is the target of an RDS Proxy, and so never pauses."""
    upgraded_options: Mapping[str, Any] = field(default_factory=dict)
    """The cluster options that are postponed until a major version upgrade, to the EngineVersion
    among them, is complete.
    """
    switchover: str = ""
    """The id of the last blue/green deployment for which the cluster's options were exchanged."""
    former_options: Mapping[str, Any] = field(default_factory=dict)
    """The options that a blue/green deployment's green cluster holds during the switchover, for the
    blue cluster to take afterwards.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotFields(ClusterFields):
    """The AWS-only fields of a DB cluster snapshot. `resources.Snapshot` explains them."""

    cluster: str = ""
    cluster_resource_id: str = ""
    cluster_created_at: float = 0.0
    automated: bool = False
    copied_from: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceFields(ResourceFields):
    """The AWS-only fields of a DB instance."""

    transition: Transition | None = None
    auto_scaled: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class GlobalClusterFields:
    """The AWS-only fields of a global cluster."""

    options: Mapping[str, Any] = field(default_factory=dict)
    identifiers: Mapping[str, str] = field(default_factory=dict)
    """Each member's DBClusterIdentifier, by its name in the catalog, where the two differ."""


@overload
def fields_of(spec: ClusterSpec) -> ClusterFields: ...
@overload
def fields_of(spec: InstanceSpec) -> InstanceFields: ...
@overload
def fields_of(spec: CustomEndpoint) -> ResourceFields: ...
@overload
def fields_of(spec: GlobalCluster) -> GlobalClusterFields: ...
def fields_of(spec: Spec) -> ResourceFields | GlobalClusterFields:
    """The AWS-only fields of a spec."""
    kind = _kind_of(spec)
    known = {key: value for key, value in _stored(spec).items() if key in kind.__dataclass_fields__}
    if transition := known.get("transition"):
        known["transition"] = Transition(*transition[:2])
    if branch := known.get("branch"):
        known["branch"] = BranchFields(*branch[:4])
    return kind(**known)


def has_fields(spec: Spec) -> bool:
    """Whether the RDS API has created or changed the resource."""
    return bool(_stored(spec))


def set_fields(spec: Spec, **changes: Any) -> None:
    """Change AWS-only fields in place. Raises TypeError for a field that its kind lacks."""
    replace(fields_of(spec), **changes)
    spec.attributes[AWS_ATTRIBUTE] = json.dumps({**_stored(spec), **changes}, default=astuple)


def options_of(spec: Spec) -> dict[str, Any]:
    """The stored options of a spec, without defaults."""
    return dict(fields_of(spec).options)


def set_options(spec: Spec, options: Mapping[str, Any]) -> None:
    """Change stored options in place. None removes one."""
    merged = {**options_of(spec), **options}
    set_fields(spec, options={name: each for name, each in merged.items() if each is not None})


def _stored(spec: Spec) -> dict[str, Any]:
    return dict(json.loads(spec.attributes.get(AWS_ATTRIBUTE, "{}")))


def _kind_of(spec: Spec) -> type[ResourceFields | GlobalClusterFields]:
    if isinstance(spec, ClusterSpec):
        return SnapshotFields if spec.snapshot else ClusterFields
    if isinstance(spec, InstanceSpec):
        return InstanceFields
    return GlobalClusterFields if isinstance(spec, GlobalCluster) else ResourceFields
