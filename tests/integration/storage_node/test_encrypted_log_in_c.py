"""Goal: C never repeats a nonce, and reads from an encrypted WAL only what Python would serve.

Method: real segments, written in turns by Python, the fast path and the append thread. After each
step, the head of every block on disk is compared with all that were seen before.
"""

from __future__ import annotations

import os
import random
import subprocess
import sys
from collections import Counter
from contextlib import closing

import pytest

from boreal.quorum import Lineage
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import storage_pb2
from boreal.security.encryption import SALT_BYTES
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Epoch, Lsn
from storage_node import native_cipher
from storage_node.config import VolumeLayout
from storage_node.log.branch import BranchDirectory
from storage_node.log.encrypted_file import TAIL_SLOT_BYTES, TAILS_AT, offset_of
from tests.integration.storage_node.test_append_fast_path import (
    START,
    VOLUME,
    Copy,
    log_at,
    refusing_writes,
)
from tests.support.storage_node.segment_kit import change, log_file, read_in_c, reopened
from tests.support.waiting import TIMEOUT_S
from tests.unit.storage_node.test_append_thread import writer_of

NONCE_BYTES = SALT_BYTES + 8
PAGES = 64


@pytest.fixture
def copy(tmp_path):
    return Copy(tmp_path / "node", START, encrypted=True)


def next_append(copy, size):
    state = copy.segment.state
    return storage_pb2.AppendRequest(
        volume=volume_ref(VOLUME, state.promised),
        start_lsn=state.scl,
        data=log_at(state.scl, state.scl + size),
    )


def append(copy, *sizes):
    for size in sizes:
        copy.ask(next_append(copy, size))


def truncate(copy, end):
    epoch = copy.segment.state.promised + 1
    kept = [(each.epoch, each.start) for each in copy.segment.state.lineage.entries]
    lineage = Lineage.of([*(each for each in kept if each[1] <= end), (epoch, end)])
    copy.segment.adopt(Epoch(epoch), lineage)


def branch(copy, directory):
    """A branch at the end of the WAL. It is made without a bundle, which has no WAL."""
    parent, state = copy.segment, copy.segment.state
    kept = [(each.epoch, each.start) for each in state.lineage.entries]
    layout = VolumeLayout(root=directory / VOLUME, keys=parent.layout.keys)
    made = BranchDirectory(
        VOLUME, parent, layout, Lineage.of([*kept, (state.promised + 1, state.scl)])
    )
    layout.scratch.log.mkdir(parents=True)
    layout.scratch.bundles.mkdir()
    made._cipher = layout.scratch.new_cipher()
    return made.complete(START)


class Nonces:
    """Each salt and counter that was ever on disk, with the beginning of its ciphertext."""

    def __init__(self):
        self.seen = {}

    def check(self, segment):
        with log_file(segment, START).open("rb") as file:
            data = file.read(offset_of(PAGES))
        tails = [TAILS_AT + slot * TAIL_SLOT_BYTES + 16 for slot in range(2)]
        for at in (*tails, *map(offset_of, range(PAGES))):
            nonce, text = data[at : at + NONCE_BYTES], data[at + NONCE_BYTES :][:16]
            if any(nonce):
                assert self.seen.setdefault(nonce, (at, text)) == (at, text)


async def test_no_nonce_repeats_across_hand_overs_truncations_restarts_and_branches(copy, tmp_path):
    chance, nonces, by_thread = random.Random(1), Nonces(), 0
    append(copy, 100)
    events = ("nothing", "truncation", "restart", "branch", "failed write", "Python")
    for number, event in enumerate(chance.sample(events * 4, 4 * len(events))):
        async with writer_of(copy) as writer:
            before = copy.segment.thread_appends
            for _ in range(9):
                await writer.ask(next_append(copy, chance.choice((1, 300, 300, 6000))))
                nonces.check(copy.segment)
            copy.segment.detach_thread()
            by_thread += copy.segment.thread_appends - before
        segment = copy.segment
        if event == "truncation":
            truncate(copy, Lsn(segment.state.scl - chance.randrange(1, 2 * PAGE_BYTES)))
        elif event == "restart":
            copy.use(reopened(segment))
        elif event == "branch":
            copy.use(branch(copy, tmp_path / f"branch-{number}"))
        elif event == "failed write":
            with refusing_writes(segment._log.last_file.descriptor):
                append(copy, 9000)
        elif event == "Python":
            at = segment.state.scl
            segment.stage(segment.state.promised, at, log_at(at, at + 5000), 0)
            segment.flush()
        nonces.check(copy.segment)
    end = copy.segment.state.scl
    assert end < START + PAGES * PAGE_BYTES
    assert by_thread > 50
    blocks_by_salt = Counter(nonce[:SALT_BYTES] for nonce in nonces.seen)
    assert sum(count > 9 for count in blocks_by_salt.values()) >= 4
    assert reopened(copy.segment).reader.read(START, end) == log_at(START, end)


def test_a_forked_process_does_not_encrypt_with_its_parents_nonces(copy):
    append(copy, 100, 100)
    native = native_cipher._made[copy.segment.cipher]
    for pid, quick in ((os.getpid() + 1, 0), (os.getpid(), 1)):
        native.pid, before = pid, copy.quick
        append(copy, 100)
        assert copy.quick - before == quick


def read(segment, start, size):
    with closing(segment.open_reader()) as reader:
        return read_in_c(reader.segment_at(start), start, size)


def test_c_reads_any_range_up_to_the_scl(copy):
    chance = random.Random(2)
    for size in (100, 1, PAGE_BYTES - 101, PAGE_BYTES, 300_000, 5, 17 * PAGE_BYTES):
        append(copy, size)
        scl = copy.segment.state.scl
        for start in (START, scl - 1, *(chance.randrange(START, scl) for _ in range(8))):
            wanted = chance.choice((1, 500, 20_000, WAL_SEGMENT_BYTES))
            assert read(copy.segment, start, wanted) == log_at(start, min(start + wanted, scl))
    assert copy.quick == 6


def test_c_does_not_read_the_pages_that_a_truncation_left_in_the_file(copy):
    append(copy, 100, 10 * PAGE_BYTES)
    end = Lsn(START + 4 * PAGE_BYTES + 50)
    truncate(copy, end)
    assert read(copy.segment, START, 10 * PAGE_BYTES) == log_at(START, end)
    assert read(copy.segment, START + 6 * PAGE_BYTES, 100) == b""


@pytest.mark.parametrize("damage", ["a flipped bit", "another page", "another salt", "the tail"])
def test_c_stops_before_a_page_that_was_altered(copy, damage):
    append(copy, 100, 5 * PAGE_BYTES, 100)
    path = log_file(copy.segment, START)
    stored = path.read_bytes()
    at = {
        "a flipped bit": offset_of(3) + 4000,
        "another page": offset_of(3),
        "another salt": offset_of(3),
        "the tail": TAILS_AT + TAIL_SLOT_BYTES + 60,
    }[damage]
    other = stored[offset_of(2) : offset_of(3)]
    change(path, at, other if damage == "another page" else bytes([stored[at] ^ 1]))
    sound = 5 if damage == "the tail" else 3
    assert read(copy.segment, START, 6 * PAGE_BYTES) == log_at(START, START + sound * PAGE_BYTES)


@pytest.mark.parametrize("later_bytes", [100, PAGE_BYTES])
def test_c_reads_up_to_the_scl_while_an_append_has_replaced_the_tail(copy, later_bytes):
    append(copy, 100, PAGE_BYTES)
    scl = copy.segment.state.scl
    append(copy, later_bytes, 1)
    copy.segment.shared.scl = scl  # as a reader saw it before those appends
    assert read(copy.segment, START, 3 * PAGE_BYTES) == log_at(START, scl)


def test_c_reads_the_older_tail_while_the_newer_one_is_half_written(copy):
    append(copy, 100, PAGE_BYTES)
    scl, path = copy.segment.state.scl, log_file(copy.segment, START)
    append(copy, 100)
    copy.segment.shared.scl = scl
    stored = path.read_bytes()
    slots = (TAILS_AT, TAILS_AT + TAIL_SLOT_BYTES)
    at = max(slots, key=lambda slot: int.from_bytes(stored[slot : slot + 8], "little")) + 60
    change(path, at, bytes([stored[at] ^ 1]))
    assert read(copy.segment, START, 3 * PAGE_BYTES) == log_at(START, scl)


def test_a_node_does_not_start_with_a_libcrypto_that_offers_no_aes(tmp_path):
    settings = tmp_path / "openssl.cnf"
    settings.write_text("openssl_conf = a\n[a]\nalg_section = b\n[b]\ndefault_properties = x=y\n")
    options = ("--name=sn-1", "--zone=a", f"--data-dir={tmp_path / 'node'}", "--insecure")
    ports = ("log-port", "frames-port", "pages-port", "page-frames-port")
    options += ("--control=127.0.0.1:1", *(f"--{each}=1" for each in ports))  # never opened
    done = subprocess.run(
        [sys.executable, "-m", "storage_node", *options],
        env=os.environ | {"OPENSSL_CONF": str(settings)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 1
    assert "does not offer AES-256-GCM" in done.stderr
