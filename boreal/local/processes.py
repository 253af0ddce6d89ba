"""Starts, finds and signals the processes of one local cluster.

Every process has a name (`sn-1`, `db-1`, `control`) and two files in the cluster's directory: its
record `run/NAME.json`, and `logs/NAME.log` with its standard output and error.

A process is identified by its pid, the kernel's boot id and its start time in clock ticks, so a
stale record is harmless and a recycled pid is never signalled. Wall time would not do, because it
shifts when the clock is set.

A process is *wanted* from its start until a stop begins. If it is wanted but not alive it has died,
and `revive` starts it again. The record is written before the start and removed after the stop, so
`stop` finds whatever an interrupted start or stop has left.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path

import psutil

from boreal import __version__
from boreal.concurrency import locks
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import BadUsage, ProcessFailed
from boreal.local import fork_server, process_record, process_tree, throwaway
from boreal.local.cluster import fleet_of, where_option
from boreal.local.process_record import ProcessState, ProcessStatus, Record
from boreal.model import instance_cache
from boreal.names import CONTROL, INSTANCE_NAMES
from boreal.observability import log_files, logs
from boreal.security.encrypted_output import decrypt_lines
from boreal.security.log_key import VARIABLE as LOG_KEY_VARIABLE
from boreal.security.log_key import LogKey
from boreal.system import environment
from boreal.system.files import make_private_directory, write_atomic

__all__ = ["LocalProcesses", "ProcessState", "ProcessStatus"]

STOP_TIMEOUT_S = 30.0
"""How long a clean stop may take on an idle machine; the writer stores a last bundle in it."""

_ORPHANS_TIMEOUT_S = 2.0
"""How long a stopped process's children may outlive it before they are killed."""
_COMMAND_LOCK = "command.lock"
_LOCK_TIMEOUT_S = STOP_TIMEOUT_S + 5.0
_START_TIMEOUT_S = 30.0
_DETACH = Path(__file__).with_name("detach.py")

_Trees = dict[str, list[psutil.Process]]
"""Each process with its descendants, by name; empty for one that does not run."""


class LocalProcesses:
    """The processes of the cluster in `directory`.

    A lock file for each process serializes changes by commands and by the control plane.
    """

    def __init__(self, directory: Path, tell: Callable[[str], None] = lambda _: None) -> None:
        """Manage the processes in `directory`. `tell` receives a message when a change has to wait
        for a lock.
        """
        self._directory = directory
        self._tell = tell
        self._run = directory / "run"
        self._logs = directory / "logs"

    @cached_property
    def log_key(self) -> LogKey:
        """The fleet's log key, which need not exist."""
        return LogKey.in_directory(fleet_of(self._directory))

    def log_path(self, name: str) -> Path:
        """The path of the log file that receives a process's output."""
        return self._logs / f"{name}.log"

    def names(self) -> list[str]:
        """The names of the processes that were started and not stopped, alive or not."""
        return sorted(path.stem for path in self._run.glob("*.json"))

    def status(self, name: str) -> ProcessStatus:
        """The present state and pid of the process `name`."""
        return process_record.look(self._directory, name)

    def is_suspended(self, name: str) -> bool:
        """Whether the process was stopped by hand, so that the reconciler must not start it."""
        return self._marker(name).exists()

    def release(self, *names: str) -> None:
        """Clear the mark that these processes were stopped by hand, so that the reconciler may
        start them again.
        """
        for name in names:
            self._marker(name).unlink(missing_ok=True)

    def start(
        self,
        name: str,
        command: Sequence[str] | Callable[[], Sequence[str]],
        *,
        unless_suspended: bool = False,
        store: Mapping[str, str] | None = None,
    ) -> int:
        """Start `command` detached under `name` unless that runs; return its pid, or 0 if it stays
        suspended.

        If `command` is a function, it is called while nobody else can start the process, so it may
        choose the process's ports.
        """
        with self._changing(name) as lock:
            if process := _find(self._record(name)):
                return process.pid
            if unless_suspended and self.is_suspended(name):
                return 0
            return self._launch(name, command() if callable(command) else command, lock, store)

    def revive(self, name: str, store: Mapping[str, str] | None = None) -> int | None:
        """Restart a process that died, with the same command; return its pid, or None if it is
        alive or was stopped.

        `store` has the object store's variables that it had.
        """
        with self._changing(name) as lock:
            record = self._record(name)
            if record is None or not record.wanted or _find(record):
                return None
            return self._launch(name, record.command, lock, store)

    def next_store(self, name: str) -> dict[str, str]:
        """The environment variables for the archive's object store that the process would get if
        the caller restarted it.
        """
        pid = self.status(name).pid or self.status(CONTROL).pid  # a dead one's are gone
        return environment.renewed(environment.store_variables_of(pid), os.environ)

    def restart(self, name: str, command: Sequence[str]) -> int:
        """Stop the process if it lives and start `command` in its place; return the pid.

        It keeps its object store variables except those that the caller replaces.
        """
        with self._changing(name) as lock:
            store = self.next_store(name)
            with self._unwanted([name]) as trees:
                _end([trees[name]], STOP_TIMEOUT_S)
            return self._launch(name, command, lock, store)

    def stop(
        self, *names: str, timeout_s: float = STOP_TIMEOUT_S, suspend: bool = True
    ) -> list[str]:
        """Stop the named processes, all at once: SIGTERM, a bounded wait, then SIGKILL for what
        remains.

        Afterwards neither they nor their children exist. Returns the names that had to be killed.
        Stopping what does not run is no error. With `suspend` an instance stays stopped whatever
        the catalog says, until it is started or released.
        """
        return self.stop_together({self: names}, timeout_s=timeout_s, suspend=suspend)[self]

    @staticmethod
    def stop_together(
        chosen: Mapping[LocalProcesses, Sequence[str]],
        *,
        timeout_s: float = STOP_TIMEOUT_S,
        suspend: bool = True,
    ) -> dict[LocalProcesses, list[str]]:
        """Stop processes of several clusters at once; return the names that had to be killed, by
        cluster.
        """
        with ExitStack() as stack:
            trees = {
                cluster: stack.enter_context(cluster._stopping(names, suspend=suspend))  # noqa: SLF001
                for cluster, names in chosen.items()
            }
            killed = _end([tree for each in trees.values() for tree in each.values()], timeout_s)
        return {
            cluster: [name for name, tree in each.items() if tree in killed]
            for cluster, each in trees.items()
        }

    def discard(self, *names: str) -> None:
        """Kill processes whose data is about to be deleted, and remove their records so that none
        is restarted.
        """
        with ExitStack() as stack:
            for name in sorted(names):
                stack.enter_context(self._changing(name))
            living = process_tree.freeze(*filter(None, (_find(self._record(x)) for x in names)))
            process_tree.kill_all(living)
            process_tree.remove_shared_memory(living)
            for name in names:
                process_record.record_path(self._directory, name).unlink(missing_ok=True)

    def delete_cache(self, name: str) -> None:
        """Delete the plain-text cache of a stopped instance, and tell of a failure."""
        try:
            instance_cache.delete_cache(self._directory / name)
        except OSError as error:  # it must not keep the other processes running
            self._tell(f"{name} keeps rows in plain text: cannot delete its cache: {error}")

    def delete_encrypted_caches(self, names: Iterable[str]) -> None:
        """Delete the caches of those ended processes that are instances of an encrypted cluster."""
        for name in names:
            if instance_cache.is_marked_encrypted(self._directory / name):
                self.delete_cache(name)

    def kill(self, name: str) -> int:
        """Kill -9 the process and its children: nothing of it survives. Returns its pid."""
        tree = process_tree.freeze(self._living(name))
        process_tree.kill_all(tree)
        return tree[0].pid

    def send(self, name: str, number: signal.Signals) -> None:
        """Send a signal to the process `name` alone. Raises BadUsage if it does not run."""
        process_tree.send(self._living(name), number)

    def pause(self, name: str) -> int:
        """SIGSTOP the process `name` and its children; return the number of processes."""
        return len(process_tree.freeze(self._living(name)))

    def resume(self, name: str) -> int:
        """SIGCONT the process `name` and its children; return the number of processes."""
        tree = process_tree.tree(self._living(name))
        for process in reversed(tree):
            process_tree.send(process, signal.SIGCONT)
        return len(tree)

    def worked_s(self, names: Iterable[str]) -> float:
        """The CPU time that the named processes have used, with their children. Only running ones
        count.
        """
        living = filter(None, (_find(self._record(name)) for name in names))
        return sum(map(process_tree.worked_s, living))

    def strays(self, is_ours: Callable[[Sequence[str]], bool]) -> list[psutil.Process]:
        """Processes of this directory that have no record, because the directory was deleted.

        `is_ours` tells Boreal's command lines from those of users who work in that directory.
        """
        found = [
            process
            for process in psutil.process_iter()
            if process_tree.was_detached_in(process, self._directory)
            and is_ours(process_tree.command_line(process))
        ]
        # Looked up after them: a process is in its record before it has its command line.
        known = {record.pid for record in map(self._record, self.names()) if record}
        return [process for process in found if process.pid not in known]

    def end(self, processes: Sequence[psutil.Process]) -> None:
        """Stop processes that have no record: SIGTERM, a bounded wait, then SIGKILL."""
        _end([process_tree.tree(process) for process in processes], STOP_TIMEOUT_S)

    def last_lines(self, name: str, count: int = 12) -> list[str]:
        """The end of the process's log, decrypted if its key is at hand."""
        lines: list[bytes] = []
        for file in reversed(log_files.oldest_first(self.log_path(name))):
            if len(lines) < count:
                with suppress(FileNotFoundError), file.open("rb") as log:
                    lines[:0] = deque(log, maxlen=count - len(lines))
        written = decrypt_lines(b"".join(lines), self.log_key).splitlines()
        return [line.decode(errors="replace") for line in deque(written, maxlen=count)]

    def last_error(self, name: str) -> str:
        """The last error near the end of the log of the process's present run; else empty."""
        return logs.last_error(self.last_lines(name))

    def rotate_logs(self) -> None:
        """Rotate the logs that have reached their limit. Raises OSError."""
        for path in self._logs.glob("*.log"):
            log_files.rotate(path)

    def failure(self, name: str, what: str) -> ProcessFailed:
        """Build the error that says what happened to the process `name`, with the last lines of its
        log.
        """
        lines = self.last_lines(name)
        said = "\n".join(f"    {line}" for line in lines) or "    (its log is empty)"
        return ProcessFailed(f"{name} {what}. The last lines of {self.log_path(name)}:\n{said}")

    @contextmanager
    def one_command_at_a_time(self, *, patient: bool = False) -> Iterator[None]:
        """Hold the cluster's lock, so that no two `up` or `down` mix. Raises BadUsage if it is
        held.

        With `patient`, wait for it first.
        """
        within_s = _LOCK_TIMEOUT_S if patient else 0.0
        with locks.held(self._run / _COMMAND_LOCK, within_s=within_s, otherwise=self._busy):
            yield

    def command_pid(self) -> int | None:
        """The pid of the command that is starting or stopping the cluster, if there is one."""
        return locks.holder_pid(self._run / _COMMAND_LOCK)

    def _busy(self, holder: str) -> BadUsage:
        return BadUsage(
            f"another boreal command (pid {holder}) is starting or stopping the cluster in "
            f"{self._directory}; wait for it and try again"
        )

    # --- inside ------------------------------------------------------------------------------

    @contextmanager
    def _changing(self, name: str) -> Iterator[int]:
        """Hold the lock of one process, and yield the lock's file descriptor."""

        def busy(holder: str) -> BadUsage:
            return BadUsage(f"another boreal command (pid {holder}) is still working on {name}")

        with locks.held(
            self._run / f"{name}.lock",
            within_s=_LOCK_TIMEOUT_S,
            otherwise=busy,
            tell=lambda holder: self._tell(f"waiting for pid {holder}, which changes {name}"),
        ) as descriptor:
            yield descriptor

    def _marker(self, name: str) -> Path:
        return self._run / f"{name}.suspended"

    def _record(self, name: str) -> Record | None:
        return process_record.read(self._directory, name)

    def _living(self, name: str) -> psutil.Process:
        process = _find(self._record(name))
        if process is None:
            where = where_option(self._directory)
            raise BadUsage(f"{name} is not running; start it with `boreal restart{where} {name}`")
        return process

    def _launch(
        self, name: str, command: Sequence[str], lock: int, store: Mapping[str, str] | None = None
    ) -> int:
        throwaway.check_may_start(self._directory)
        variables: Mapping[str, str] = {
            **environment.for_process(name, store),
            LOG_KEY_VARIABLE: str(self.log_key.file),
        }
        try:
            variables = throwaway.with_skipped_syncs(self._directory, variables)
            make_private_directory(self._logs)
            self._save(name, Record(command=tuple(command), wanted=True))
            self.release(name)
        except OSError as error:
            raise ProcessFailed(f"cannot start {name}: {error.strerror}: {self._run}") from error
        pid = self._detach(name, command, lock, variables)
        if process_record.birth(pid) is None:
            raise self.failure(name, "ended as soon as it was started")
        return pid

    def _detach(
        self, name: str, command: Sequence[str], lock: int, variables: Mapping[str, str]
    ) -> int:
        """Start a process through the fork server or detach.py, and return its pid.

        Both hold the lock until the record is complete.
        """
        record = str(process_record.record_path(self._directory, name))
        rest = f'"command": {json.dumps(command)}, "wanted": true, "release": "{__version__}"'
        log = str(self.log_path(name))
        try:
            said = fork_server.start(
                self._directory, command, variables, lock=lock, detach_args=(record, rest, log)
            )
        except OSError as error:
            raise ProcessFailed(f"cannot start {name}: {error}") from error
        if said is None:
            said = self._execute(name, (record, rest, log, *command), variables, lock)
        if not said.isdecimal():
            raise ProcessFailed(f"cannot start {name}: {said}")
        return int(said)

    def _execute(
        self, name: str, words: Sequence[str], variables: Mapping[str, str], lock: int
    ) -> str:
        try:
            answer = subprocess.run(
                [sys.executable, "-I", "-S", str(_DETACH), str(lock), *words],
                cwd=self._directory,
                env=variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                check=False,
                pass_fds=[lock],
                start_new_session=True,  # Ctrl-C is for the command: it stops what it started
                timeout=stretched_s(_START_TIMEOUT_S),
            )
        except subprocess.TimeoutExpired as error:
            raise ProcessFailed(f"cannot start {name}: {error}") from error
        return (answer.stdout or answer.stderr).decode().strip()

    def _save(self, name: str, record: Record) -> None:
        write_atomic(process_record.record_path(self._directory, name), record.to_json())

    @contextmanager
    def _stopping(self, names: Sequence[str], *, suspend: bool) -> Iterator[_Trees]:
        """Lock the named processes, mark them as stopping, and yield their process trees for the
        caller to end.
        """
        with ExitStack() as stack:
            for name in sorted(names):
                stack.enter_context(self._changing(name))
            for name in names:
                if suspend and name in INSTANCE_NAMES and self._record(name):
                    with suppress(OSError):  # a full disk must not keep anything running
                        self._marker(name).touch()
            with self._unwanted(names) as trees:
                yield trees
            self.delete_encrypted_caches(names)  # an agent that was killed has not done this itself

    @contextmanager
    def _unwanted(self, names: Iterable[str]) -> Iterator[_Trees]:
        """Mark processes as stopping and yield their trees. The caller ends them; then their
        records are removed.
        """
        trees: _Trees = {}
        for name in names:
            record = self._record(name)
            if record is None:
                trees[name] = []  # a power cut may have left an unreadable one
                continue
            with suppress(OSError):  # a full disk must not keep anything running
                self._save(name, replace(record, wanted=False))
            process = _find(record)
            # List the children first: they cannot be found once their parent is gone.
            trees[name] = process_tree.tree(process) if process else []
        yield trees
        for name in trees:
            (self._run / f"{name}.json").unlink(missing_ok=True)


def _end(trees: Sequence[list[psutil.Process]], timeout_s: float) -> list[list[psutil.Process]]:
    """End whole trees, parents first in each; return those that had to be killed."""
    trees = [tree for tree in trees if tree]
    for tree in trees:
        process_tree.send(tree[0], signal.SIGTERM)
        for member in tree:  # a stopped process handles SIGTERM only after SIGCONT
            process_tree.send(member, signal.SIGCONT)
    everyone = [process for tree in trees for process in tree]
    _await_end([tree[0] for tree in trees], timeout_s)
    _await_end(everyone, min(timeout_s, _ORPHANS_TIMEOUT_S))
    killed = [tree for tree in trees if any(map(process_tree.exists, tree))]
    for process in filter(process_tree.exists, everyone):
        process_tree.kill_all(process_tree.freeze(process))
    return killed


def _await_end(processes: Sequence[psutil.Process], timeout_s: float) -> None:
    timeout = LoadAwareTimeout(timeout_s)
    while any(map(process_tree.exists, processes)) and not timeout.is_over():
        time.sleep(0.01)


def _find(record: Record | None) -> psutil.Process | None:
    if record is None or not record.lives:
        return None
    try:
        return psutil.Process(record.pid)
    except psutil.NoSuchProcess:
        return None
