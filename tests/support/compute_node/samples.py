"""Helpers for the tests of session sampling."""

from __future__ import annotations

import itertools
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from compute_node.sampling.collector import Collector
from tests.support.waiting import until_async


def load(message):
    """The number of active sessions by wait event."""
    waits = Counter()
    for each in message.sessions:
        waits[each.wait_name] += each.count
    return waits


@contextmanager
def in_background(end, *calls):
    """Run each call in a thread. `end` must make them return or fail."""
    with ThreadPoolExecutor(len(calls)) as pool:
        try:
            yield [pool.submit(call) for call in calls]
        finally:
            end()


class Samples:
    """A `Collector` whose minutes pass on demand."""

    def __init__(self, sampler):
        self._collector = Collector(sampler)
        self._minutes = itertools.count(60, 60)
        self._time_s = 0
        self.texts = {}

    async def take(self):
        sample = await self._collector.sample(self._time_s)
        self.texts |= sample.texts
        return sample.message

    async def showing(self, waits):
        """The sessions, by wait event, of the first sample whose load is `waits`."""

        async def matching():
            message = await self.take()
            return message if load(message) == waits else None

        message = await until_async(matching, f"the load {waits}", timeout_s=60)
        return {each.wait_name: each for each in message.sessions}

    async def next_minute(self):
        self._time_s = next(self._minutes)
        return await self.take()

    async def statistics(self):
        """The statements since the last minute, by tokenized text."""
        statements = (await self.next_minute()).statistics.statements
        return {self.texts.get(each.tokenized_id): each for each in statements}
