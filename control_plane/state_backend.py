"""Where the files of a control plane's directory are kept, besides the disk of its process."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol


class StateBackend(Protocol):
    """What a control plane must not forget. Each call is durable when it returns.

    Paths are relative to the control plane's directory.
    """

    def put(self, path: Path, content: bytes) -> None:
        """Keep this content of a file. To be called before it counts on the disk."""

    def move(self, source: Path, target: Path) -> None:
        """All files of one directory are those of another now."""

    def remove(self, directory: Path) -> None:
        """Its files are gone."""


class LocalBackend:
    """The directory itself is all there is."""

    def put(self, path: Path, content: bytes) -> None:
        """Nothing more to do."""

    def move(self, source: Path, target: Path) -> None:
        """Nothing more to do."""

    def remove(self, directory: Path) -> None:
        """Nothing more to do."""
