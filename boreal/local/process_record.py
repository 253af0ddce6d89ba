"""Reads the state of a local process from its record, run/NAME.json, and from /proc.

Starting and signalling are in processes.py, which is slower to import.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from enum import Enum
from pathlib import Path

from boreal import __version__

_ENDED = frozenset("ZX")


class ProcessState(Enum):
    """The state of a process."""

    RUNNING = "running"
    PAUSED = "paused"
    DEAD = "dead"
    """The process ended without having been stopped."""
    STOPPED = "stopped"
    """The process was never started, or was stopped on purpose."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessStatus:
    """A local process's name, state and pid at one moment."""

    name: str
    state: ProcessState
    pid: int | None = None
    """The process id; None unless the process is alive."""

    @property
    def alive(self) -> bool:
        """Whether the process exists; a paused one does."""
        return self.pid is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The content of run/NAME.json.

    It is written before the start without a pid, and completed by the started process (detach.py),
    so that no crash leaves a process without a record.
    """

    pid: int = 0
    birth: str = ""
    command: tuple[str, ...]
    wanted: bool
    release: str = __version__
    """The version of Boreal that started the process; empty up to 1.2."""

    def to_json(self) -> str:
        """The record as the JSON text of its file."""
        return json.dumps(asdict(self)) + "\n"

    @classmethod
    def from_json(cls, text: str) -> Record | None:
        """Parse a process record; None for a torn or foreign file, which is then treated like a
        stale record.
        """
        try:
            raw = json.loads(text)
            return cls(
                pid=int(raw["pid"]),
                birth=raw["birth"],
                command=tuple(raw["command"]),
                wanted=raw["wanted"],
                release=raw.get("release", ""),
            )
        except ValueError, KeyError, TypeError:
            return None

    @property
    def lives(self) -> bool:
        """Whether the recorded process still exists, and not just another one with its pid."""
        return birth(self.pid) == self.birth


def record_path(directory: Path, name: str) -> Path:
    """Where the record of a process is."""
    return directory / "run" / f"{name}.json"


def read(directory: Path, name: str) -> Record | None:
    """Read a process's record from run/NAME.json; None if the process was stopped or never started,
    or the file is damaged.
    """
    try:
        return Record.from_json(record_path(directory, name).read_text())
    except FileNotFoundError, UnicodeDecodeError:
        return None


def look(directory: Path, name: str) -> ProcessStatus:
    """The state of process `name` of the cluster in `directory`."""
    record = read(directory, name)
    if record is None or not record.lives:
        wanted = record is not None and record.wanted
        return ProcessStatus(name=name, state=ProcessState.DEAD if wanted else ProcessState.STOPPED)
    paused = kernel_state(record.pid) == "T"
    state = ProcessState.PAUSED if paused else ProcessState.RUNNING
    return ProcessStatus(name=name, state=state, pid=record.pid)


# --- the kernel ----------------------------------------------------------------------------------


def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat (proc(5)) from the third on; empty without such a process."""
    try:
        # The main thread's file has the same state, parent, thread count and start time. QEMU's
        # emulation does not replace it, as it does the caller's own /proc/PID/stat.
        text = Path(f"/proc/{pid}/task/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return []
    return text.rpartition(")")[2].split()  # the second, the name, may hold anything


def _has_ended(fields: list[str]) -> bool:
    """Whether the /proc stat `fields` show a process whose threads have all ended.

    The main thread of a killed process can be a zombie while another thread still holds the ports
    and locks that a successor needs.
    """
    return not fields or (fields[0] in _ENDED and int(fields[17]) <= 1)  # field 20, num_threads


def birth(pid: int) -> str | None:
    """A process's boot id and start time, which tell it from others with its pid; None if it is
    dead.
    """
    fields = _stat(pid)
    if _has_ended(fields):
        return None
    return f"{_boot_id()}:{fields[19]}"  # field 22, starttime


def kernel_state(pid: int) -> str:
    """The kernel's letter for a process's state: R, S, D, T (stopped), Z, or X, which also stands
    for no such process.
    """
    return (_stat(pid) or ["X"])[0]


def parent_of(pid: int) -> int | None:
    """The pid of a process's parent; None if there is no such process, or it is hidden from this
    user.
    """
    try:
        fields = _stat(pid)
    except PermissionError:
        return None
    return int(fields[1]) if fields else None


def ended(pid: int) -> bool:
    """Whether there is no such process, or only a zombie whose threads have all ended."""
    return _has_ended(_stat(pid))
