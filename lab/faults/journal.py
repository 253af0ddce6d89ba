"""What is still to be undone on one cluster: a small file that a killed runner leaves behind."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from enum import StrEnum
from pathlib import Path

from boreal.errors import BadUsage
from boreal.files import write_atomic


class UndoAction(StrEnum):
    """What undoes a fault of a process."""

    START = "start"
    RESUME = "resume"
    RESTORE = "restore"
    """Its disk."""
    FLIP_BACK = "flip back"
    DROP = "drop"
    """Drop the clone of that name."""
    REACH = "reach"
    """It and the others, again."""


class Journal:
    """Invariant: whoever was hit and not mended is in the file, from before the blow on.

    For one thread at a time.
    """

    def __init__(self, data_dir: Path) -> None:
        # Where a cluster's locks are: it goes with the cluster.
        self._path = data_dir / "run" / "experiment.journal"
        self._open = _read(self._path)

    @property
    def open(self) -> Mapping[str, UndoAction]:
        """What each process needs."""
        return dict(self._open)

    def add(self, names: Iterable[str], undo_action: UndoAction) -> None:
        """To be called before it is done to them."""
        self._write(self._open | dict.fromkeys(names, undo_action))

    def close(self, names: Iterable[str]) -> None:
        """They are mended."""
        gone = set(names)
        self._write({name: each for name, each in self._open.items() if name not in gone})

    def _write(self, entries: dict[str, UndoAction]) -> None:
        if entries:
            write_atomic(self._path, json.dumps(entries) + "\n")
        else:
            self._path.unlink(missing_ok=True)
        self._open = entries


def _read(path: Path) -> dict[str, UndoAction]:
    try:
        return {
            name: UndoAction(undo_action)
            for name, undo_action in json.loads(path.read_text()).items()
        }
    except FileNotFoundError:
        return {}
    except (ValueError, AttributeError) as error:
        raise BadUsage(
            f"{path} is no list of what an experiment has to undo: {error}. Run `boreal up` on "
            "that cluster, which starts what is missing, and delete the file"
        ) from error
