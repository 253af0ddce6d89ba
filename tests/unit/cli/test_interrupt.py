"""Goal: SIGTERM interrupts a verb, but never in the middle of a task. Method: real signals."""

import asyncio
import signal

import pytest

from boreal.operations.interrupt import interrupt_on_termination


@pytest.fixture(autouse=True)
def _handlers():
    former = {each: signal.signal(each, signal.SIG_DFL) for each in (signal.SIGTERM, signal.SIGHUP)}
    interrupt_on_termination()
    yield
    for number, handler in former.items():
        signal.signal(number, handler)


def test_without_a_loop_it_interrupts_at_once():
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGTERM)


def test_a_task_runs_on_until_it_waits():
    steps = []

    async def work():
        signal.raise_signal(signal.SIGTERM)
        steps.append("set up")
        await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt), asyncio.Runner(loop_factory=asyncio.new_event_loop) as r:
        r.run(work())
    assert steps == ["set up"]
