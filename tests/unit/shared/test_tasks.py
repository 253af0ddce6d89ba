"""Goal: a cancelled job ends, and a failed one can retry, whenever the two coincide.

Method: a child fails, and its parent is cancelled some iterations of the event loop apart.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from boreal.concurrency.tasks import Backoff, TaskGroup, run_all
from boreal.errors import Failed


async def iterations(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def fail():
    await iterations(2)
    raise Failed("a child")


async def end_slowly():
    try:
        await asyncio.Future()
    finally:
        await iterations(3)


async def waiting_at_exit():
    await run_all(fail(), end_slowly())


async def waiting_in_body():
    async with TaskGroup() as group:
        group.create_task(fail())
        await end_slowly()


async def nested():
    async with TaskGroup() as group:
        group.create_task(fail())
        await waiting_at_exit()


ATTEMPTS = pytest.mark.parametrize("attempt", [waiting_at_exit, waiting_in_body, nested])


@ATTEMPTS
async def test_a_cancelled_job_does_not_retry_and_finishes_its_clean_up(attempt):
    async def job(seen):
        try:
            for _ in range(5):
                try:
                    await attempt()
                except* Failed:
                    seen.append("retry")
        finally:
            await iterations(1)
            seen.append("cleaned")

    for delay in range(1, 20):
        seen = []
        task = asyncio.create_task(job(seen))
        await iterations(delay)
        seen.clear()
        task.cancel()
        await asyncio.wait([task])
        assert (task.cancelled(), seen) == (True, ["cleaned"]), delay


@ATTEMPTS
async def test_a_failure_alone_leaves_no_cancellation(attempt):
    with pytest.raises(Failed if attempt is waiting_at_exit else ExceptionGroup):
        await attempt()
    await iterations(1)
    assert asyncio.current_task().cancelling() == 0


async def test_a_group_waits_for_tasks_that_its_tasks_start():
    async def start_another():
        await iterations(2)
        return group.create_task(asyncio.sleep(0, "done"))

    async with TaskGroup() as group:
        first = group.create_task(start_another())
    assert first.result().result() == "done"


async def test_a_backoff_doubles_up_to_its_limit_until_it_is_reset():
    backoff, delays_s = Backoff(0.001, 0.003), []
    for _ in range(3):
        await backoff.wait()
        delays_s.append(backoff.delay_s)
    backoff.reset()
    assert [*delays_s, backoff.delay_s] == [0.002, 0.003, 0.003, 0.001]


async def test_a_backoff_ends_a_job_whose_clean_up_hid_the_cancellation():
    async def job():
        with suppress(Failed):
            try:
                await asyncio.Future()
            finally:
                await fail()
        await Backoff(0, 0).wait()

    task = asyncio.create_task(job())
    await iterations(1)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
