"""Turns what a `Sampler` reads from one server into the messages of proto/insights.proto."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, replace
from typing import Final

from boreal.rpc.generated import insights_pb2
from compute_node.sampling import ActiveSession, Sampler
from compute_node.sampling.differences import add_differences
from compute_node.sampling.statements import Statements, Text

MAX_STATEMENTS: Final = 500
"""The most statements in the statistics of one interval."""
MAX_TEXTS: Final = 200
"""The most distinct statement texts in one sample. Further sessions are counted without theirs."""
_STATISTICS_S: Final = 60
_SLICE_S: Final = 0.001
_TOTALS_AT_ONCE: Final = 50


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample's message, and its SQL texts, which each stream adds unless it has sent them."""

    message: insights_pb2.InsightsSample
    texts: dict[str, str]
    """The SQL texts that the message refers to, by id."""

    def add_text(self, text: Text) -> str:
        """Add a statement's text to the sample unless it is empty, and return its id."""
        if text.text:
            self.texts[text.id] = text.text
        return text.id


class Collector:
    """Builds the Performance Insights samples of one server from its `Sampler`."""

    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler
        self._statements = Statements(sampler.dialect)
        self._minute: int | None = None
        self._totals: dict[str, str] | None = None
        """The counter values of the last reading of the statement statistics, by entry key."""
        self._read_at = 0.0

    async def sample(self, time_s: int) -> Sample:
        """Sample the active sessions, and once a minute also the statement statistics."""
        sample = Sample(insights_pb2.InsightsSample(time_s=time_s), {})
        await self._add_sessions(sample)
        if self._minute != time_s // _STATISTICS_S:
            self._minute = time_s // _STATISTICS_S
            await self._add_statistics(sample)
        sample.message.limitation = self._sampler.limitation
        return sample

    async def _add_sessions(self, sample: Sample) -> None:
        texts: set[str] = set()
        counted = Counter(await self._sampler.sessions())
        async for each, count in _in_slices(counted.most_common()):
            if len(texts) < MAX_TEXTS:
                texts.add(each.text)
            session = each if each.text in texts else replace(each, text="", engine_text="")
            self._add_session(sample, session, count)

    def _add_session(self, sample: Sample, session: ActiveSession, count: int) -> None:
        statement = self._statements.of(session)
        sample.message.sessions.add(
            count=count,
            wait_type=session.wait.type,
            wait_name=session.wait.name,
            sql_id=sample.add_text(statement.sql),
            tokenized_id=sample.add_text(statement.tokenized),
            tokenized_db_id=statement.engine_id,
            user=session.user,
            host=session.host,
            database=session.database,
            application=session.application,
            session_type=session.session_type,
        )

    async def _add_statistics(self, sample: Sample) -> None:
        before, began, self._read_at = self._totals, self._read_at, time.monotonic()
        entries = await self._sampler.totals()
        if entries is None:
            self._totals = None
            return
        self._totals = {entry.key: entry.values for entry in entries}
        sums: dict[str, list[float]] = {}
        if before is not None:
            async for first in _in_slices(range(0, len(entries), _TOTALS_AT_ONCE)):
                add_differences(sums, before, entries[first : first + _TOTALS_AT_ONCE])
            sample.message.statistics.interval_s = self._read_at - began
        longest = heapq.nlargest(MAX_STATEMENTS, sums, key=lambda engine_id: sums[engine_id][1])
        await self._learn_texts(longest)
        async for engine_id in _in_slices(longest):
            counters = zip(self._sampler.counters, sums[engine_id], strict=True)
            sample.message.statistics.statements.add(
                tokenized_id=sample.add_text(self._statements.tokenized(engine_id)),
                tokenized_db_id=engine_id,
                counters={name: value for name, value in counters if value},
            )

    async def _learn_texts(self, engine_ids: Iterable[str]) -> None:
        unknown = [each for each in engine_ids if not self._statements.has_engine_text(each)]
        async for engine_id, text in _in_slices((await self._sampler.texts(unknown)).items()):
            self._statements.set_engine_text(engine_id, text)


async def _in_slices[Item](items: Iterable[Item]) -> AsyncIterator[Item]:
    """Yield `items`, and let the event loop, which carries commits, run every millisecond."""
    until = time.monotonic() + _SLICE_S
    for item in items:
        yield item
        if time.monotonic() > until:
            await asyncio.sleep(0)
            until = time.monotonic() + _SLICE_S
