"""A pytest plugin that fails a test if a fleet logs an incident that the test did not declare.

Boreal recovers from most faults by itself, so a crash would otherwise go unnoticed. A test declares
what it provokes:

    @pytest.mark.expects("restart", "failover")
    @pytest.mark.expects("traceback", matching="No space left")

Helpers that kill or fail over declare that with `expect`. The logs of a failed test are copied to
build/test-logs.
"""

from __future__ import annotations

import os
import re
import threading
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from boreal.errors import BadUsage
from boreal.local.processes import LocalProcesses
from boreal.security.encrypted_output import decrypt_lines

PATTERNS = {
    "traceback": r"Traceback \(most recent call last\)|Fatal Python error",
    "panic": r"PANIC:  |terminated by signal (4|6|7|8|11):|mysqld got signal|Assertion failure",
    "privilege": r"ERROR:  code of the application ran as boreal_",
    "restart": r'"event": "(started again|page process died)"'
    r'|"event": "incarnation ended".*"level": "error"',
    "failover": r'"cause": "failover".*"event": "writer assigned"',
}
_GRACE_S = 15
"""How long a declaration outlasts its test, which may end before a killed process is back."""
_KEPT_BYTES = 4 << 20
_SHOWN = 5


@dataclass(frozen=True)
class Incident:
    kind: str
    log: Path
    text: str


@dataclass(frozen=True)
class _Declaration:
    kind: str
    matching: str
    expires_at: float = float("inf")

    def covers(self, incident):
        return incident.kind == self.kind and re.search(self.matching, incident.text)


def find_incidents(log, text):
    """The incidents in whole lines of a log. A plain traceback includes its exception."""
    for kind, pattern in PATTERNS.items():
        end = 0
        for match in re.finditer(pattern, text):
            if match.start() >= end:
                start = text.rfind("\n", 0, match.start()) + 1
                end = re.compile(r".*(?:(?:\n[ \t].*)+\n.*)?").match(text, start).end()
                yield Incident(kind, log, text[start:end])


class _Log:
    """A log that stays open, so that it can be read after its cluster was dropped."""

    def __init__(self, path):
        self.path = path
        self.descriptor = os.open(path, os.O_RDONLY)
        self._offset = 0
        self._key = LocalProcesses(path.parent.parent).log_key

    def unlock(self):
        """Read the log's key, if it has one, so that it can be decrypted after its deletion."""
        with suppress(BadUsage):  # the test has taken the master key away
            if self._key.exists():
                self._key.unlock()

    def new_lines(self):
        size = os.fstat(self.descriptor).st_size
        if size < self._offset:  # rotated
            self._offset = 0
        content = os.pread(self.descriptor, size - self._offset, self._offset)
        content = content[: content.rfind(b"\n") + 1]
        self._offset += len(content)
        return decrypt_lines(content, self._key).decode(errors="replace")

    def tail(self):
        size = os.fstat(self.descriptor).st_size
        content = os.pread(self.descriptor, _KEPT_BYTES, max(0, size - _KEPT_BYTES))
        return decrypt_lines(content, self._key)


class FleetLogs:
    """The logs of all watched fleets, and the incidents that tests have declared."""

    def __init__(self, clock=time.monotonic):
        self._clock = clock
        self._fleets = []
        self._logs = {}  # by inode
        self._declared = []
        self._lock = threading.Lock()

    @contextmanager
    def watching(self, directory):
        """Watch the logs of every cluster of the fleet in `directory`."""
        self._fleets.append(directory)
        try:
            yield
        finally:
            self.open_new()
            self._fleets.remove(directory)

    def open_new(self):
        """Open the logs that have appeared. Call it before anything that may delete them."""
        with self._lock:
            for fleet in self._fleets:
                for pattern in ("logs/*.log", "clusters/*/logs/*.log"):
                    with suppress(FileNotFoundError):  # its cluster is being dropped
                        for path in fleet.glob(pattern):
                            if (inode := path.stat().st_ino) not in self._logs:
                                self._logs[inode] = _Log(path)
                            self._logs[inode].unlock()

    def expect(self, *kinds, matching=""):
        """Declare incidents of the running test."""
        if unknown := set(kinds) - PATTERNS.keys():
            raise ValueError(f"unknown incidents {unknown}: choose from {list(PATTERNS)}")
        self._declared += (_Declaration(kind, matching) for kind in kinds)

    def begin_test(self):
        """Forget the declarations that have expired, and the logs that were deleted."""
        self._declared = [each for each in self._declared if each.expires_at > self._clock()]
        for inode, log in list(self._logs.items()):
            if not os.fstat(log.descriptor).st_nlink:
                os.close(self._logs.pop(inode).descriptor)

    def end_test(self):
        """The undeclared incidents since the last call."""
        self.open_new()
        undeclared = [
            incident
            for log in self._logs.values()
            for incident in find_incidents(log.path, log.new_lines())
            if not any(declaration.covers(incident) for declaration in self._declared)
        ]
        latest = self._clock() + _GRACE_S
        self._declared = [
            replace(each, expires_at=min(each.expires_at, latest)) for each in self._declared
        ]
        return undeclared

    def copy_to(self, directory):
        """Copy the end of each log into `directory`; return whether there was any."""
        self.open_new()
        for log in self._logs.values():
            copy = directory / log.path.parent.parent.name / log.path.name
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(log.tail())
        return bool(self._logs)


fleet_logs = FleetLogs()
expect = fleet_logs.expect


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    fleet_logs.begin_test()
    for mark in item.iter_markers("expects"):
        expect(*mark.args, **mark.kwargs)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown():
    """Check after the fixtures have ended, so that a fleet's shutdown counts too."""
    try:
        result = yield
    finally:
        undeclared = fleet_logs.end_test()
    if undeclared:
        shown = (f"{each.kind} in {each.log}:\n{each.text}" for each in undeclared[:_SHOWN])
        heading = f"{len(undeclared)} undeclared incidents (see tests/support/incidents.py)"
        pytest.fail("\n\n".join((heading, *shown)), pytrace=False)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        name = re.sub(r"[^\w.-]+", "-", item.nodeid.removeprefix("tests/"))[:200]
        directory = item.config.rootpath / "build" / "test-logs" / name
        if fleet_logs.copy_to(directory):
            report.sections.append(("the fleet's logs", str(directory)))
    return report
