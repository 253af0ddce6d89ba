"""Compares the control plane's state with the storage nodes' copies of it. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import PurePath
from typing import Final

from boreal.errors import NotNow
from boreal.quorum import SIX_WAY
from boreal.rpc.generated.recovery_pb2 import CatalogManifest

ROOT: Final = "."
"""The directory of the first cluster's store, whose revision is the whole catalog's."""


def is_dropped(directory: str) -> bool:
    """Whether this is the directory of a dropped cluster's store."""
    return PurePath(directory).name.startswith(".")


def confirms(stored: Collection[int]) -> bool:
    """Whether enough storage nodes agree with the local catalog to show that it is not out of date.
    `stored` are the revisions of their copies.

    Nodes without a copy may have lost their disks, so it takes more of them than a volume can lose.
    """
    return sum(each != 0 for each in stored) >= SIX_WAY.read or len(stored) >= SIX_WAY.write


def is_durable(revision: int, stored: Collection[int]) -> bool:
    """Whether a write quorum of storage nodes has this revision of the catalog."""
    return sum(each >= revision for each in stored) >= SIX_WAY.write


def contradiction(revisions: Mapping[str, int], copy: CatalogManifest) -> str:
    """Say why a storage node's copy of the catalog proves that the local stores, which have
    `revisions`, are outdated; empty if it does not.
    """
    if copy.revision > revisions[ROOT]:
        return (
            "the control plane's state is older than the storage nodes' copy of it "
            f"(revision {revisions[ROOT]}, and they have {copy.revision})"
        )
    for directory, store in sorted(copy.stores.items()):
        revision, name = revisions.get(directory, 0), PurePath(directory).name
        if is_dropped(directory) or revision >= store.revision:
            continue
        if revision:
            return f"the control plane's state of {name} is older than the storage nodes' copy"
        if copy.revision == revisions[ROOT]:  # otherwise it may have been dropped since
            return f"the control plane's state of {name} is missing"
    return ""


def newest(copies: Mapping[str, CatalogManifest]) -> tuple[str, list[str]]:
    """Return the storage node with the newest copy of the catalog, and the nodes of its fleet that
    sent none.

    Raises NotNow if there is no copy at all.
    """
    if not copies:
        raise NotNow(
            "no storage node has sent a copy of the catalog. Start them all. If they run, they "
            "were last used with an earlier release, which made no copies: put the control plane's "
            "directory back, or restore from the backup archive into a new fleet"
        )
    ((fleet, _),) = Counter(copy.fleet for copy in copies.values()).most_common(1)
    ours = {node: copy for node, copy in copies.items() if copy.fleet == fleet}
    node = max(ours, key=lambda name: ours[name].revision)
    return node, sorted(set(ours[node].nodes) - ours.keys())


def check_enough(absent: list[str]) -> None:
    """Raise NotNow if the storage nodes that sent no copy of the catalog are a write quorum, since
    they may have a newer one.
    """
    if len(absent) >= SIX_WAY.write:
        raise NotNow(
            f"{', '.join(absent)} sent no copy of the catalog, and may have a newer one. Start "
            "them; if they are lost for good, run `boreal recover --force`"
        )
