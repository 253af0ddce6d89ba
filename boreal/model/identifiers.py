"""The identifiers, zones and versions that users chose through the AWS API. Pure.

The catalog's names (`db-1`) never change, so processes, files and metric labels have those.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from boreal.errors import BadUsage
from boreal.model import aurora_versions
from boreal.names import ZONE_NAMES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec, Placement

AWS_ATTRIBUTE: Final = "aws"
"""The key in a spec's `attributes` under which the AWS API stores its fields, as a JSON object."""
_WORD: Final = re.compile(r"[a-z0-9-]+")
_NUMBER: Final = re.compile(r"\d+$")


def identifier_of(spec: ClusterSpec | InstanceSpec) -> str:
    """A cluster's or an instance's identifier: the one that its user chose, or else the catalog's
    name.
    """
    return chosen_identifier(spec) or spec.name


def chosen_identifier(spec: ClusterSpec | InstanceSpec) -> str:
    """The identifier that a user chose for a cluster or an instance through the AWS API; else
    empty.
    """
    return str(_aws_fields(spec).get("name") or "")


def chosen_master_user(spec: ClusterSpec) -> str:
    """The master user that the AWS API has stored with a cluster; else empty."""
    return str(_aws_fields(spec).get("master_username", ""))


def chosen_database(spec: ClusterSpec) -> str:
    """The `DatabaseName` that the AWS API has stored with a cluster; else empty."""
    return str(_aws_fields(spec).get("database") or "")


def is_set_up(spec: ClusterSpec) -> bool:
    """Whether a cluster has its master user and database. Only one that the AWS API has created
    empty can lack them.
    """
    is_empty = chosen_master_user(spec) and not spec.HasField("origin")
    return not is_empty or bool(_aws_fields(spec).get("set_up_at"))


def has_proxy(spec: ClusterSpec) -> bool:
    """Whether the AWS API has made a cluster the target of an RDS Proxy."""
    return _aws_fields(spec).get("has_proxy") is True


def has_iam_authentication(spec: ClusterSpec) -> bool:
    """Whether IAM database authentication has been enabled for a cluster through the AWS API."""
    return _options(spec).get("IAMDatabaseAuthenticationEnabled") is True


def aurora_version_of(spec: ClusterSpec) -> str:
    """The version of Aurora MySQL in a cluster's `EngineVersion`, such as 3.08.2; else empty."""
    return aurora_versions.parse(_engine_version(spec))


def ask_for_aurora_version(spec: ClusterSpec, version: str) -> None:
    """Set a new cluster's `EngineVersion` to an Aurora MySQL version, unless it has one or
    `version` is empty.
    """
    if version and not _engine_version(spec):
        set_aurora_version(spec, version)


def set_aurora_version(spec: ClusterSpec, version: str) -> None:
    """Change a cluster's `EngineVersion` in place. A server has it from its next start."""
    options = _options(spec) | {"EngineVersion": aurora_versions.engine_version(version)}
    spec.attributes[AWS_ATTRIBUTE] = json.dumps(_aws_fields(spec) | {"options": options})


def requested_zones(instance: InstanceSpec) -> tuple[str, ...]:
    """The availability zone that was requested for an instance, as Boreal's letter and AWS's name;
    else empty.
    """
    chosen: str = _aws_fields(instance).get("options", {}).get("AvailabilityZone", "")
    if not chosen:
        return ()
    return ZONE_NAMES[(ord(chosen[-1]) - ord("a")) % len(ZONE_NAMES)], chosen  # AWS has up to f


def zone_of(instance: InstanceSpec, placement: Placement) -> str:
    """An instance's zone, named as the storage nodes name theirs.

    On Kubernetes that is the zone of its pod's node, or empty while it has none. Elsewhere it is
    the one that its user chose, or else a for db-1, b for db-2, and so on.
    """
    if placement.schedules_zones:
        placed = placement.instances.get(instance.name)
        return placed.zone if placed else ""
    if requested := requested_zones(instance):
        return requested[0]
    number = _NUMBER.search(instance.name)
    return ZONE_NAMES[(int(number[0]) - 1) % len(ZONE_NAMES) if number else 0]


def find_instance(spec: ClusterSpec, given: str) -> InstanceSpec | None:
    """The instance with that name or identifier.

    The cluster's name may be added or left out: `db-1` of `dev` is `dev-db-1` on Kubernetes, and in
    the AWS API unless its user chose an identifier.
    """
    prefixes = (f"{spec.name}-", f"{identifier_of(spec)}-")
    by_identifier = {identifier_of(each): each for each in spec.instances}
    known = by_identifier | {each.name: each for each in spec.instances}
    candidates = (given, *(x + given for x in prefixes), *map(given.removeprefix, prefixes))
    return next((known[each] for each in candidates if each in known), None)


def get_instance(spec: ClusterSpec, given: str) -> InstanceSpec:
    """Find an instance by its name or identifier. Raises BadUsage, with the valid ones, if there is
    none.
    """
    if (found := find_instance(spec, given)) is None:
        there = ", ".join(identifier_of(each) for each in spec.instances if not each.deleting)
        raise BadUsage(
            f"there is no instance {given[:80]} here; the instances are {there or 'none'}"
        )
    return found


def with_identifiers(text: str, spec: ClusterSpec, unix_ms: int) -> str:
    """Replace the instances' names by their identifiers in a text that was written at `unix_ms`.

    A name that belonged to an earlier instance at that time stays.
    """
    known = {x.name: identifier_of(x) for x in spec.instances if x.created_unix_ms <= unix_ms}
    return _WORD.sub(lambda word: known.get(word[0], word[0]), text)


def _engine_version(spec: ClusterSpec) -> str:
    return str(_options(spec).get("EngineVersion") or "")


def _options(spec: ClusterSpec) -> dict[str, Any]:
    options = _aws_fields(spec).get("options")
    return options if isinstance(options, dict) else {}


def _aws_fields(spec: ClusterSpec | InstanceSpec) -> dict[str, Any]:
    """The AWS API's fields in a spec's attributes; empty if they are malformed.

    Any client can write the attribute, and the control plane must not fail for it.
    """
    try:
        found = json.loads(spec.attributes.get(AWS_ATTRIBUTE, "{}"))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}
