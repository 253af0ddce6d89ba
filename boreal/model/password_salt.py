"""The password of the user `boreal` in a cluster that has a master password of its own. Pure.

Applications hold the fleet's password, so it must not open such a cluster. There `boreal` has a
password that is derived from the fleet's and from a random salt in the cluster's spec. Deriving it
takes both, and the salt is shown only to holders of a certificate, the data directory or the
archive.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from typing import Final

from boreal.model.identifiers import chosen_master_user
from boreal.names import MASTER_USER
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_ATTRIBUTE: Final = "password-salt"
"""The key of the salt in `ClusterSpec.attributes`."""


def new_salt() -> str:
    """Generate a password salt."""
    return secrets.token_hex(16)


def salt_of(spec: ClusterSpec) -> str:
    """A cluster's password salt; empty if `boreal` has the fleet's password there."""
    return spec.attributes.get(_ATTRIBUTE, "")


def set_salt(spec: ClusterSpec, salt: str) -> None:
    """Set a cluster's password salt in place, or remove it if `salt` is empty."""
    if salt:
        spec.attributes[_ATTRIBUTE] = salt
    else:
        spec.attributes.pop(_ATTRIBUTE, None)


def complete_salt(spec: ClusterSpec, ancestors: Iterable[ClusterSpec]) -> None:
    """Give a spec a salt in place, if it or one of the clusters that it is a copy of needs one.

    `ancestors` begins with its source. A copy keeps its source's salt, and thus its password.
    """
    lineage = (spec, *ancestors)
    if inherited := next(filter(None, map(salt_of, lineage)), ""):
        set_salt(spec, inherited)
    elif any(chosen_master_user(each) not in {"", MASTER_USER} for each in lineage):
        set_salt(spec, new_salt())
