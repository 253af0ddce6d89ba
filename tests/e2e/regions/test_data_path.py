"""Goal: only final WAL of the right term travels, and no replicator harms a volume.

Method: the replicator's real jobs and services between two sets of in-memory storage nodes, with
the test as control plane and writer (tests/support/compute_node/region_kit.py).
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace

import pytest

from boreal.errors import NotWriter
from boreal.quorum.terms import next_term, term_start
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated.compute_pb2 import FollowerReport
from boreal.rpc.generated.compute_pb2_grpc import ComputeStub
from boreal.rpc.generated.regions_pb2 import MemberState
from boreal.rpc.generated.replicator_pb2 import MemberReport, MemberTask
from boreal.types import wal_segment_start
from compute_node.replicator.cross_region import bundle_copy, secondary
from tests.support.compute_node.region_kit import (
    EAST,
    HEAP,
    WEST,
    following,
    lineage_of,
    two_regions,
)
from tests.support.waiting import until_async

TERM = next_term(0, 4)
FIRST_OF_TERM = term_start(TERM) + 1


def seen_by_primary(primary):
    return next((each for each in primary.report.members[1:]), MemberState())


async def test_wal_flows_during_the_base_image_and_across_a_change_of_writer():
    async with two_regions() as (east, west):
        primary, seeder = await east.start_replicator(), await west.start_replicator()
        east.new_writer(2)
        east.write()
        await primary.assign(MemberTask.SERVE, primary=EAST)
        assert primary.report.HasField("needed_lsn")
        assert primary.report.needed_lsn == 0, "a member that was not heard may need anything"
        for node in east.nodes:
            node.may_export.clear()
        await seeder.assign(MemberTask.WAIT, primary=EAST, volume="")
        job, seeding = seeder.seed()
        await west.until_it_has(east)
        east.new_writer(3)
        east.write(700_000)
        await west.until_it_has(east)
        assert seen_by_primary(primary).stage == MemberState.SEEDING
        assert not seeder.created

        for node in east.nodes:
            node.may_export.set()
        await seeding
        (created,) = seeder.created
        assert (created.volume.epoch, job.state.failed) == (3, False)
        assert all(node.pages[HEAP] == east.nodes[0].pages[HEAP] for node in west.nodes)
        assert sum(node.contents == east.nodes[0].contents for node in west.nodes) >= 4
        assert primary.report.needed_lsn == wal_segment_start(east.end)
        state = seeder.report.members[0]
        assert state.transferred_bytes < state.received_bytes / 10


async def test_a_seed_fails_when_the_term_changes():
    async with two_regions() as (_, west):
        seeder = await west.start_replicator()
        await seeder.assign(MemberTask.WAIT, primary=EAST, volume="")
        job, seeding = seeder.seed()
        await until_async(lambda: "is down" in job.state.error)
        await seeder.assign(MemberTask.WAIT, primary=EAST, volume="", term=TERM)
        await seeding
        assert job.state.failed


async def test_an_incomplete_record_stays_behind_and_the_complete_time_is_true():
    async with following() as (east, west, primary, follower):
        end = east.write()
        east.write(5000, cut_bytes=8)
        asked_us = time.time_ns() // 1000
        await until_async(lambda: follower.report.complete_unix_us > asked_us)
        assert west.end == end

        east.new_writer(2, at=end)
        east.write(fill=b"y")
        await until_async(lambda: all(node.log == east.log for node in west.nodes))
        for node in west.nodes[:3]:
            node.pause()
        east.write()
        committed_us = time.time_ns() // 1000
        await until_async(lambda: west.nodes[5].log == east.log)
        await until_async(lambda: seen_by_primary(primary).lag_us > 1_500_000, "a keepalive")
        assert west.log != east.log
        assert follower.report.complete_unix_us <= committed_us
        assert follower.context.written_until_us("vol") <= committed_us, (
            "nor does its backup claim it"
        )
        for node in west.nodes[:3]:
            node.resume()
        await until_async(lambda: follower.report.complete_unix_us > committed_us)
        assert west.log == east.log


async def test_a_switchover_and_the_former_primary_follows_in_place():
    async with following() as (east, west, old, new):
        end = east.write(20_000)
        await old.assign(MemberTask.SEAL, primary=EAST, seal_epoch=2)
        assert await old.result() == (MemberReport.SEALED, end)
        await until_async(lambda: seen_by_primary(old).durable_lsn == end)

        await old.assign(MemberTask.COMPARE, primary=WEST, term=TERM, volume_term=0)
        await new.assign(MemberTask.SERVE, primary=WEST, term=TERM)
        await until_async(lambda: sum(n.state.promised > 2 for n in east.nodes) >= 4, "the fence")
        assert old.report.result == MemberReport.NONE, "the term has no durable record yet"
        west.new_writer(FIRST_OF_TERM)
        west.write()
        assert (await old.result())[0] == MemberReport.CAN_FOLLOW
        await old.assign(MemberTask.FOLLOW, primary=WEST, term=TERM)
        await east.until_it_has(west)
        assert east.lineage == lineage_of((FIRST_OF_TERM, end))


async def test_a_former_primary_that_is_ahead_has_diverged_and_a_seal_epoch_is_used_once():
    async with following() as (east, west, old, new):
        await new.assign(MemberTask.SERVE, primary=WEST, term=TERM)
        parting = west.end
        west.new_writer(FIRST_OF_TERM)
        west.write()
        end = east.write(300)
        await old.assign(MemberTask.COMPARE, primary=WEST, term=TERM, volume_term=0)
        assert await old.result() == (MemberReport.DIVERGED, parting)

        epoch = term_start(next_term(TERM, 1)) + 1
        seal = {"primary": WEST, "term": TERM, "volume_term": 0, "seal_epoch": epoch}
        await old.assign(MemberTask.SEAL, **seal, seal_incarnation="another")
        for node in east.nodes[:3]:
            node.hanging = True
        await old.assign(MemberTask.SEAL, **seal)
        await until_async(lambda: east.nodes[5].state.promised == epoch)
        await old.assign(MemberTask.WAIT, **seal)
        await old.assign(MemberTask.SEAL, **seal)
        assert (await old.result())[0] == MemberReport.SEAL_FAILED
        for node in east.nodes[:3]:
            node.hanging = False
        await old.assign(MemberTask.SEAL, **seal | {"seal_epoch": epoch + 1})
        assert await old.result() == (MemberReport.SEALED, end)


async def test_a_volume_far_behind_follows_under_a_lineage_that_begins_beyond_its_end():
    async with following() as (east, west, primary, follower):
        follower.stop()
        east.write(600_000)
        east.new_writer(2)
        east.write(600_000)
        east.new_writer(FIRST_OF_TERM)  # as if a third region had been promoted
        east.write()
        await primary.assign(MemberTask.SERVE, primary=EAST, term=TERM)
        await follower.assign(MemberTask.COMPARE, primary=EAST, term=TERM, volume_term=0)
        assert (await follower.result())[0] == MemberReport.CAN_FOLLOW
        await follower.assign(MemberTask.FOLLOW, primary=EAST, term=TERM)
        await west.until_it_has(east)
        assert west.lineage == east.lineage


async def test_a_late_replicator_neither_serves_a_later_term_nor_passes_a_fence():
    async with following() as (east, west, primary, follower):
        end = west.end
        west.new_writer(FIRST_OF_TERM)  # a failover, of which neither replicator hears
        east.new_writer(2)
        east.write()
        await until_async(lambda: "stale" in follower.report.members[0].error)
        assert (west.end, west.lineage) == (end, lineage_of((FIRST_OF_TERM, end)))

        served = east.end
        await until_async(lambda: primary.report.members[0].durable_lsn == served)
        east.new_writer(term_start(next_term(TERM, 1)) + 1)
        east.write()
        polls = east.nodes[0].calls.count("GetPosition")
        await until_async(lambda: east.nodes[0].calls.count("GetPosition") > polls + 3)
        assert primary.report.members[0].durable_lsn == served


async def test_two_replicators_write_the_same_and_both_stay_connected():
    async with following() as (east, west, _, first):
        second = await west.start_replicator()
        await second.assign(MemberTask.FOLLOW, primary=EAST)
        for size_bytes in (100, 900_000, 50):
            end = east.write(size_bytes)
            for each in (first, second):
                await until_async(lambda e=each, n=end: e.report.members[0].durable_lsn == n)
        assert west.log == east.log
        assert all(node.calls.count("Adopt") <= 6 for node in west.nodes)


async def test_wal_that_the_primary_has_dropped_is_too_old():
    async with following() as (east, _, _, follower):
        follower.stop()
        east.write(20_000)
        east.write(100_000)
        east.write(100_000)
        end = east.write()
        for node in east.nodes:
            node.state = replace(node.state, start=end - end % 8192 - 65_536)
        primary = await east.start_replicator()
        await primary.assign(MemberTask.SERVE, primary=EAST)
        await follower.assign(MemberTask.FOLLOW, primary=EAST)
        assert (await follower.result())[0] == MemberReport.TOO_OLD


async def test_a_primary_that_was_put_back_truncates_nothing():
    async with following() as (east, west, primary, follower):
        earlier = east.end
        end = east.write(500)
        await until_async(lambda: follower.report.members[0].durable_lsn == end)
        primary.stop()
        east.new_writer(2, at=earlier)
        east.write(900, b"z")
        await (await east.start_replicator()).assign(MemberTask.SERVE, primary=EAST)
        assert await follower.result() == (MemberReport.DIVERGED, earlier)
        assert (west.end, west.lineage) == (end, lineage_of())


async def test_bundles_and_the_gc_horizon_follow_but_never_pass_a_reader(monkeypatch):
    monkeypatch.setattr(bundle_copy, "_PAUSE_S", 0.0)
    monkeypatch.setattr(secondary, "_MAINTAIN_S", 0.02)
    async with following() as (east, west, primary, follower):

        async def bundle():
            east.write()
            end = east.take_bundle(b"control", b"%d" % east.end)
            await until_async(lambda: west.nodes[0].manifests[-1].end_lsn == end, "the bundle")
            return end

        def horizon():
            return max(node.pgmrpl for node in west.nodes)

        await follower.assign(MemberTask.FOLLOW, primary=EAST, readers=["db-1"])
        floor = await bundle()
        fetched = sum(node.calls.count("GetContent") for node in east.nodes)
        ends = [await bundle() for _ in range(4)]
        assert sum(node.calls.count("GetContent") for node in east.nodes) == fetched + 4
        assert horizon() < floor, "the reader has not reported"

        async def reports():
            volume = volume_ref("vol", 1)
            yield FollowerReport(
                instance="db-1", volume=volume, from_lsn=ends[-1], floor_lsn=floor, oldest_xmin=77
            )
            await asyncio.Event().wait()

        async with open_channel(follower.address) as channel:
            pieces = aiter(ComputeStub(channel).Follow(reports()))
            assert (await anext(pieces)).durable_lsn == ends[-1]
            end = east.write()
            while not (piece := await anext(pieces)).data:
                continue
            assert (piece.data, piece.durable_lsn) == (east.log[ends[-1] - end :], end)
            await until_async(lambda: horizon() == floor)
            await until_async(lambda: seen_by_primary(primary).oldest_xmin == 77)

            follower.stop()
            with pytest.raises(NotWriter), calling("the replicator", "Follow"):
                await anext(piece async for piece in pieces if piece.data)
        await (await west.start_replicator()).assign(MemberTask.FOLLOW, primary=EAST)
        await until_async(lambda: horizon() >= ends[1], "a headless horizon after a restart")
