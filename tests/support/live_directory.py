"""Searches a directory in which running processes create and delete files."""

import os
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path


def find(directory: Path, pattern: str = "*") -> Iterator[Path]:
    """The files and directories below `directory` whose names match.

    `Path.rglob` fails if a directory is deleted during the search; this leaves it out.
    """
    for parent, directories, files in os.walk(directory):
        for name in (*directories, *files):
            if fnmatchcase(name, pattern):
                yield Path(parent, name)
