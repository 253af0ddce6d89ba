"""Goal: only a reason that is final, lasting and current ends a wait.

Method: scripted reasons with short intervals, and failures as the control plane counts them.
"""

import asyncio
import itertools
import json
from types import SimpleNamespace

import pytest

from boreal.client import wait_reasons
from boreal.client.notes import show_note
from boreal.client.wait_reasons import ClusterReasons, Reason, explained
from boreal.errors import ProcessFailed
from boreal.observability.logs import last_error
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState
from boreal.rpc.generated.control_pb2 import StartFailureReport
from control_plane.catalog.start_failures import PERSISTENT_AFTER, StartFailures


async def wait_through(reasons, monkeypatch):
    """Return the notes of a wait that uses up the reasons. A timeout ends at its third poll."""

    def timeout(_):
        polls = itertools.count(1)
        return SimpleNamespace(is_over=lambda: next(polls) >= 3)

    async def why():
        if not reasons:
            done.set()
        return reasons.pop(0) if reasons else Reason()

    monkeypatch.setattr(wait_reasons, "_POLL_S", 0)
    monkeypatch.setattr(wait_reasons, "LoadAwareTimeout", timeout)
    notes, done = [], asyncio.Event()
    show_note.set(notes.append)
    async with explained("SQL", why):
        await done.wait()
    return notes


async def test_a_lasting_error_is_shown_once_and_a_brief_one_never(monkeypatch):
    notes = await wait_through([Reason("brief"), *[Reason("refused")] * 9], monkeypatch)
    assert notes == ["still waiting for SQL: refused"]


async def test_a_final_reason_ends_the_wait_only_if_it_lasts(monkeypatch):
    ended = Reason("it has ended", is_final=True)
    await wait_through([ended, ended, Reason(), ended, ended], monkeypatch)
    with pytest.raises(ProcessFailed, match="gave up waiting for SQL: it has ended"):
        await wait_through([ended] * 9, monkeypatch)


def test_an_instance_has_failed_once_it_fails_again_during_the_wait():
    def after(count, *, retryable=False):
        for _ in range(count):
            failures.add(
                StartFailureReport(instance="db-2", error="no\n\x1bway", retryable=retryable)
            )
        reasons.update(CatalogEntry(state=ClusterState(start_failures=failures.by_instance)))
        return reasons.reason(["db-2"])

    failures, reasons, text = StartFailures(), ClusterReasons(), "db-2 cannot start: no way"
    assert after(20, retryable=True) == after(PERSISTENT_AFTER - 1) == Reason(text)
    assert after(1) == Reason(text, is_final=True)
    assert reasons.reason(["db-1"]) == Reason(text)
    reasons = ClusterReasons()
    assert [after(0).is_final, after(1).is_final] == [False, True]
    failures.forget_unwanted(ClusterSpec(power=ClusterSpec.RUNNING))
    assert after(0).is_final
    failures.forget_unwanted(ClusterSpec(power=ClusterSpec.STOPPED))
    assert after(0) == Reason()


def test_a_logs_last_error_is_of_the_present_run():
    error = json.dumps({"why": "no room", "event": "cannot run", "level": "error"})
    started = json.dumps({"event": "process started", "level": "info"})
    assert last_error([started, error, "LOG:  a server's line", "1"]) == "cannot run why=no room"
    assert last_error([error, started]) == ""
