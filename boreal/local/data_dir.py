"""A cluster's data directory: the check that it is usable, and its deletion."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import cluster, init_progress, master_login, pending_change, throwaway
from boreal.local.aws import NAME as AWS
from boreal.local.fleet import ENGINE, KEY_FINGERPRINT, KEY_HISTORY, MASTER_KEY
from boreal.names import CONTROL, INSTANCE_NAMES, REPLICATOR, WAREHOUSE, is_storage_node
from boreal.security import log_key

IMPORT_SOURCE = "import-source"
"""The file that holds the URL of an unfinished import's source, with its password."""
_CLUSTER_FILE = "cluster.json"
_CUSTOM_ENDPOINTS = "custom-endpoints.json"
"""The file in which releases without a catalog stored custom endpoints."""
_LOCKS = "run"
_EARLY_FILES = frozenset(
    {
        _LOCKS,
        ENGINE,
        "logs",
        "tls",
        "master-password",
        MASTER_KEY,
        "prometheus-targets.json",
        pending_change.FILE,
        init_progress.FILE,
        throwaway.FILE,
    }
)
"""Files that `up` writes before cluster.json. A directory with only these counts as empty."""
_DATA = frozenset(
    {
        CONTROL,
        "endpoints",
        AWS,
        REPLICATOR,
        WAREHOUSE,
        KEY_FINGERPRINT,
        KEY_HISTORY,
        log_key.FILE,
        log_key.PENDING_FILE,
        IMPORT_SOURCE,
        master_login.FILE,
        _CUSTOM_ENDPOINTS,
        cluster.CLUSTERS,
        *INSTANCE_NAMES,
    }
)
_OF_FILE_SYSTEMS = frozenset({"lost+found"})
_DRAFT = re.compile(r"\.(.+)\.[0-9a-f]{8}")
"""Matches the name of the temporary file that an interrupted `write_atomic` leaves."""
_SHOWN = 3


def has_cluster(data_dir: Path) -> bool:
    """Whether the directory holds a cluster, running or not."""
    return (data_dir / _CLUSTER_FILE).exists()


def is_unused(data_dir: Path) -> bool:
    """Whether `data_dir` is a directory without a cluster or other files, so that one could be made
    there.
    """
    return data_dir.is_dir() and not has_cluster(data_dir) and not _others(data_dir, _EARLY_FILES)


def _others(data_dir: Path, ours: frozenset[str]) -> list[str]:
    """List the entries of a data directory that are neither in `ours` nor otherwise expected there,
    such as a user's own files.
    """
    names = sorted(path.name for path in data_dir.iterdir())
    known = ours | _OF_FILE_SYSTEMS | {_CLUSTER_FILE}
    # The user's key for --master-key may be here, as master-key.hex for example.
    return [
        name for name in names if _target_of(name) not in known and Path(name).stem != MASTER_KEY
    ]


def _data(data_dir: Path) -> frozenset[str]:
    """The names under which a cluster keeps data in this directory."""
    return _DATA.union(path.name for path in data_dir.iterdir() if is_storage_node(path.name))


def _target_of(name: str) -> str:
    """The final name for a temporary file of `write_atomic`; any other name is returned as it
    is.
    """
    return draft[1] if (draft := _DRAFT.fullmatch(name)) else name


@contextmanager
def prepared(data_dir: Path) -> Iterator[frozenset[str]]:
    """Create the directory if necessary, and remove it again unless a cluster was created.

    Yields the names that are in it already. Raises BadUsage if a database server could not work
    there, or if it holds other files.
    """
    made = [each for each in (data_dir, *data_dir.parents) if not each.exists()]
    try:
        cluster.prepare_directory(data_dir)
        _check_vacant(data_dir)
        yield frozenset(path.name for path in data_dir.iterdir())
    finally:
        if not has_cluster(data_dir):
            with suppress(OSError):  # it is not empty
                for directory in made:
                    directory.rmdir()


def _check_vacant(data_dir: Path) -> None:
    if has_cluster(data_dir) or not (others := _others(data_dir, _EARLY_FILES)):
        return
    if _data(data_dir).intersection(others):
        raise BadUsage(
            f"{data_dir} has data of a cluster, but its {_CLUSTER_FILE} is missing: put that back, "
            "or choose another --data-dir for a new cluster"
        )
    more = " and more" if len(others) > _SHOWN else ""
    raise BadUsage(
        f"{data_dir} is no cluster and has other things in it ({', '.join(others[:_SHOWN])}{more});"
        " choose an empty or a new directory as --data-dir"
    )


def remove_partial(data_dir: Path, *, keep: frozenset[str]) -> None:
    """Remove the files of an `up` that failed before cluster.json. The caller holds the lock.

    `keep` is what was there before, such as the user's master key or certificate authority.
    """
    if not has_cluster(data_dir):
        _remove(data_dir, _EARLY_FILES - {_LOCKS} - keep)
        _remove(data_dir, frozenset({_LOCKS}) - keep)


def delete_files(data_dir: Path) -> list[str]:
    """Delete a stopped cluster's files, and the directory if that empties it; return what is left.

    cluster.json is deleted last, so an interrupted deletion can be repeated.
    """
    _remove(data_dir, _data(data_dir) | _EARLY_FILES - {_LOCKS, throwaway.FILE})
    _remove(data_dir, frozenset({_CLUSTER_FILE}))
    _remove(data_dir, frozenset({_LOCKS, throwaway.FILE}))
    left = [path.name for path in data_dir.iterdir()]
    if not left:
        with suppress(OSError):  # a mount point, or a link to the directory: it stays, empty
            data_dir.rmdir()
    return left


def _remove(data_dir: Path, names: frozenset[str]) -> None:
    for path in data_dir.iterdir():
        if _target_of(path.name) not in names:
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
