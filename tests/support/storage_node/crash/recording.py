"""Runs a program under recorder.c, and reads the recording as the events of disk_model.py."""

import ctypes
import os
import pickle
import struct
import subprocess
from collections import defaultdict
from itertools import count
from pathlib import Path, PurePath

from tests.support.compiler import compiler
from tests.support.storage_node.crash.disk_model import (
    ROOT,
    Inode,
    NameChange,
    Sync,
    Truncate,
    Write,
)

_HEADER = struct.Struct("=4Q")
"""The kind, the inode, a number, and the length of the data that follows."""


def record(command, directory):
    """Run a command, and return its notes and its changes of the new `directory`, in order."""
    library, output = directory.with_suffix(".so"), directory.with_suffix(".recording")
    source = Path(__file__).with_name("recorder.c")
    flags = ("-shared", "-fPIC", "-Wall", "-Werror", "-o", library)
    subprocess.run([*compiler(), *flags, source, "-ldl"], check=True)
    directory.mkdir()
    variables = {"LD_PRELOAD": library, "RECORDED": directory, "RECORDING": output}
    subprocess.run(command, env=os.environ | variables, check=True)
    return list(_events(output.read_bytes(), directory.stat().st_ino))


def note(value):
    """Add a value to the events of this process, which is being recorded."""
    data = pickle.dumps(value)
    ctypes.CDLL(None).record_note(data, ctypes.c_size_t(len(data)))


def _events(recording, root_number):
    inodes, numbers, names = {root_number: ROOT}, count(1), _Names()
    for kind, inode_number, number, data in _records(recording):
        match kind:
            case "C" | "D" if names.inode(data) is None:
                inodes[inode_number] = Inode(next(numbers), is_directory=kind == "D")
                yield names.change({data: inodes[inode_number]})
            case "L":
                yield names.change({data[number:]: names.inode(data[:number])})
            case "R":
                yield names.change({data[:number]: None, data[number:]: names.inode(data[:number])})
            case "U":
                yield names.change({data: None})
            case "W":
                yield Write(inodes[inode_number], number, data)
            case "T":
                yield Truncate(inodes[inode_number], number)
            case "S":
                yield Sync(inodes[inode_number], PurePath(data.decode().lstrip("/")))
            case "N":
                yield pickle.loads(data)


def _records(recording):
    at = 0
    while at < len(recording):
        kind, inode_number, number, length = _HEADER.unpack_from(recording, at)
        at += _HEADER.size + length
        yield chr(kind), inode_number, number, recording[at - length : at]


class _Names:
    """The directory entries as the recorded process saw them."""

    def __init__(self):
        self._inodes = defaultdict(lambda: None)

    def inode(self, path):
        return self._inodes[self._entry(path)] if path else ROOT

    def change(self, inodes):
        entries = {self._entry(path): inode for path, inode in inodes.items()}
        self._inodes |= entries
        return NameChange(entries)

    def _entry(self, path):
        parent, _, name = path.rpartition(b"/")
        return self.inode(parent), name.decode()
