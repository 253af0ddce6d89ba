"""Goal: the page store returns what was stored, in bounded space, whatever interrupts it.

Method: real files, with small limits, compared with a dictionary. A child process is killed at each
sync, rename and deletion. A write that fails halfway stands in for a full disk.
"""

import asyncio
import errno
import io
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from boreal.engines.interface import PageFormat
from boreal.errors import BadUsage, DiskFull, NotMaterializable
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.system import libraries
from boreal.types import BlockNumber, Fork, Lsn, PageKey, RelationFork
from lab.faults import bits
from storage_node.index import database, image_files, image_reclaim, image_store
from storage_node.index.entries import fork_key
from storage_node.index.image_format import ImageFormat, lz4_library
from storage_node.index.image_reclaim import Reclaimer
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.page_images import IMAGES_TABLE, Refusal, image_row, refusal_row
from storage_node.index.page_index import PageIndex
from storage_node.index.stored_index import stored_index
from storage_node.index.stored_run import StoredRun
from tests.support.storage_node.image_kit import close_as_legacy, contents_of, flip_bits

FORK = RelationFork(1663, 5, 100, Fork.MAIN)
START = Lsn(1000)
SMALL, LARGE = PageFormat(8192), PageFormat(16384, sparse=True)
CIPHER = VolumeCipher(bytes(32))
FILE_BYTES = 64 << 10
formats = pytest.mark.parametrize(("pages", "cipher"), [(SMALL, NO_CIPHER), (LARGE, CIPHER)])


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    lower_limits(monkeypatch)


def lower_limits(monkeypatch):
    monkeypatch.setattr(image_store, "MIN_FILE_BYTES", FILE_BYTES)
    monkeypatch.setattr(image_reclaim, "_BYTES_PER_STEP", 40_000)
    monkeypatch.setattr(image_reclaim, "_CONVERTED_PER_STEP", 16)
    monkeypatch.setattr(database, "_SLACK_BYTES", 200_000)


def open_index(path, pages=SMALL, cipher=NO_CIPHER):
    imported = Imported(lsn=START, forks=((FORK, 10_000),))
    return closing(PageIndex.open(path, imported, pages, log_start=START, cipher=cipher))


def key_of(block):
    return fork_key(FORK) + block.to_bytes(4, "big")


def random_rows(blocks, lsn=START, pages=SMALL):
    rng = random.Random(lsn)
    return [image_row(key_of(x), lsn, rng.randbytes(pages.page_bytes), pages) for x in blocks]


def file_bytes(path, pattern="*.images"):
    return sum(file.stat().st_size for file in path.glob(pattern))


async def reclaim(store):
    reclaimer = Reclaimer(store)
    while await reclaimer.step():
        pass


async def half_dead(index):
    """Fill four files, and supersede every other page; return what is left."""
    rows = random_rows(range(32))
    for at in range(0, 32, 8):
        await index.store(rows[at : at + 8])
    await index.store([], redundant=[key for key, _ in rows[::2]])
    return dict(rows[1::2])


@formats
async def test_pages_take_little_more_than_their_entropy(tmp_path, pages, cipher):
    rows = random_rows(range(100), pages=pages)
    with open_index(tmp_path, pages, cipher) as index:
        await index.store(rows)
        noise = file_bytes(tmp_path)
        assert noise < 1.01 * 100 * pages.page_bytes
        text = b"secret, " * (pages.page_bytes // 8)
        rows += [image_row(key_of(block), START, text, pages) for block in range(100, 200)]
        await index.store(rows[100:])
        assert file_bytes(tmp_path) - noise < 0.03 * 100 * pages.page_bytes
        with index.view() as view:
            run = view.images(fork_key(FORK), range(200), START)
        assert run.pages == b"".join(page for _, page in rows)
    plain = any(b"secret" in path.read_bytes() for path in tmp_path.iterdir())
    assert plain != cipher.encrypted


def test_compression_effort_drops_for_one_page_after_an_incompressible_one():
    rng = random.Random(1)
    words = [rng.randbytes(6) for _ in range(50)]
    text, noise = b"".join(rng.choices(words, k=1400))[:8192], rng.randbytes(8192)
    pages, keys = [text, noise, text, text], [key_of(block) for block in range(4)]
    images = ImageFormat(page_bytes=8192, key_bytes=len(keys[0]), cipher=NO_CIPHER, aad_prefix=b"")
    records, lengths = images.encode(keys, pages)
    assert lengths[0] == lengths[3] < lengths[2] < lengths[1]
    stream = io.BytesIO(records)
    assert [
        images.decode(key, stream.read(n)) for key, n in zip(keys, lengths, strict=True)
    ] == pages


def test_an_lz4_package_that_hides_its_functions_is_refused(monkeypatch):
    monkeypatch.setattr("lz4.block._block.__file__", str(libraries.path("boreal_native")))
    with pytest.raises(BadUsage, match="does not export LZ4_compress_fast"):
        lz4_library.__wrapped__()


@formats
async def test_a_location_that_points_at_another_keys_record_reads_as_damaged(
    tmp_path, pages, cipher
):
    rows = random_rows(range(2), pages=pages)
    with open_index(tmp_path, pages, cipher) as index:
        await index.store(rows)
        await index.change(
            lambda t, tables: t.put(
                rows[1][0], t.get(rows[0][0], db=tables.images), db=tables.images
            )
        )
        assert list(contents_of(index.images).values()) == [rows[0][1], None]
        with index.view() as view:
            assert list(view.images(fork_key(FORK), range(2), START).present) == [1, 0]


async def test_random_updates_take_bounded_space_and_writes(tmp_path):
    rng, blocks, rounds = random.Random(1), range(128), 40
    with open_index(tmp_path) as index:
        model = {}
        for lsn in range(START, START + rounds):
            rows = random_rows(rng.sample(blocks, 8), lsn)
            await index.store(rows, [(key[:-8], lsn) for key, _ in rows])
            model |= {row[0][:-8]: row for row in rows}
            await reclaim(index.images)
            assert file_bytes(tmp_path) < 1.35 * len(model) * 8192 + 2 * FILE_BYTES
        assert contents_of(index.images) == dict(model.values())
        newest = int(max(tmp_path.glob("*.images")).stem, 16)
        assert newest < 3 * rounds  # a file for each round, without compaction
        await index.store([], redundant=[key for key, _ in model.values()])
        await reclaim(index.images)
        assert file_bytes(tmp_path) <= FILE_BYTES


async def test_reads_go_on_during_compaction_with_few_descriptors(tmp_path, monkeypatch):
    monkeypatch.setattr(image_files, "MAX_OPEN_FILES", 2)
    monkeypatch.setattr(image_files, "_descriptors", {})
    with open_index(tmp_path) as index:
        left = await half_dead(index)
        work = asyncio.create_task(reclaim(index.images))
        while not work.done():
            assert contents_of(index.images) == left
            assert len(image_files._descriptors) <= 2
            await asyncio.sleep(0)
        await work
        assert file_bytes(tmp_path) < 1.34 * len(left) * 8192
    assert not [x for x in psutil.Process().open_files() if x.path.startswith(str(tmp_path))]


@pytest.mark.parametrize("at", [1, 5, -1], ids=["length", "key", "page"])
async def test_compaction_keeps_the_intact_pages_of_a_file_with_a_damaged_record(tmp_path, at):
    with open_index(tmp_path) as index:
        left = await half_dead(index)
        flip_bits(index.images, list(left)[:1], at)
        before = contents_of(index.images)
        assert list(before.values()).count(None) == (at == -1)
        await reclaim(index.images)
        assert contents_of(index.images) == before


async def test_the_labs_bit_flip_fault_damages_stored_page_images(tmp_path):
    (tmp_path / "sn-1/volumes/a").mkdir(parents=True)
    with open_index(tmp_path / "sn-1/volumes/a/pages/index") as index:
        await half_dead(index)
        bits.flip(tmp_path, "sn-1", seed=1)
        assert set(contents_of(index.images).values()) == {None}


async def test_a_full_disk_loses_no_page_and_dead_files_are_still_deleted(tmp_path, monkeypatch):
    def no_space(descriptor, data, offset):
        os.pwrite(descriptor, data[:100], offset)
        raise OSError(errno.ENOSPC, "No space left on device")

    with open_index(tmp_path) as index:
        left = await half_dead(index)
        before = file_bytes(tmp_path)
        with monkeypatch.context() as full:
            full.setattr(image_files, "write_all", no_space)
            with pytest.raises(DiskFull):
                await index.store(random_rows([1], START + 1), [(key_of(1), START + 1)])
            assert (contents_of(index.images), file_bytes(tmp_path)) == (left, before)
            await index.store([], redundant=list(left)[:4])
            with pytest.raises(DiskFull):
                await reclaim(index.images)
            assert file_bytes(tmp_path) == before * 3 // 4
        await reclaim(index.images)
        assert contents_of(index.images) == dict(list(left.items())[4:])


async def test_lmdb_maps_grow_on_demand(tmp_path, monkeypatch):
    monkeypatch.setattr(database, "MIN_MAP_BYTES", 64 << 10)
    zeros = bytes(8192)
    with open_index(tmp_path / "index") as index:
        rows = [image_row(key_of(block), START, zeros, SMALL) for block in range(4000)]
        await asyncio.gather(index.store(rows[::2]), index.store(rows[1::2]))
        with index.view() as view:
            assert all(view.images(fork_key(FORK), range(4000), START).present)
    with closing(PageStore(tmp_path, LARGE)) as store:
        store.begin()
        store.add(FORK, 3999, b"x" * 16384)
        store.finish(START)
        assert store.page(PageKey(FORK, BlockNumber(3999))) == b"x" * 16384
    assert min(file_bytes(tmp_path / name, "data.mdb") for name in ("index", "imports")) > 128 << 10


async def legacy_index(path, pages=SMALL, cipher=NO_CIPHER):
    rows = [
        *random_rows(range(40), pages=pages),
        image_row(key_of(40), START, bytes(pages.page_bytes), pages),
        refusal_row(key_of(41), START, Refusal.UNKNOWN_RECORD, 77),
    ]
    with open_index(path, pages, cipher) as index:
        await index.store(rows)
        close_as_legacy(index.images, IMAGES_TABLE)
    return dict(rows)


@formats
async def test_an_old_format_index_is_readable_and_writable_during_conversion(
    tmp_path, pages, cipher
):
    model = await legacy_index(tmp_path, pages, cipher)
    with stored_index(tmp_path, pages, cipher) as stored:
        assert sum(image.valid for image in stored.images()) == len(model)
    with open_index(tmp_path, pages, cipher) as index:
        reclaimer, gone = Reclaimer(index.images), list(model)[39::-9]
        while await reclaimer.step():
            if gone:
                del model[gone[-1]]
                await index.store([], redundant=[gone.pop()])
            assert contents_of(index.images) == model
            with index.view() as view:
                run = view.images(fork_key(FORK), range(41), START)
                assert list(filter(None, map(run.page, range(41)))) == list(model.values())[:-1]
                with pytest.raises(NotMaterializable):
                    view.image(key_of(41), START).content(PageKey(FORK, BlockNumber(41)))
        assert not index.images.converting
        assert file_bytes(tmp_path, "data.mdb") < 200_000


@formats
async def test_old_format_imports_are_converted_only_with_enough_space(
    tmp_path, monkeypatch, pages, cipher
):
    content = random.Random(1).randbytes(40 * pages.page_bytes)
    store = PageStore(tmp_path, pages, cipher)
    store.begin()
    store.add(FORK, 0, content)
    store.leave_out(FORK, 40)
    store.finish(START)
    close_as_legacy(store.images, b"pages")

    def check():
        run = StoredRun(42, pages.page_bytes)
        store.fill(run, FORK, range(42), range(42))
        assert (run.pages[: len(content)], run.present.count(1)) == (content, 41)
        assert (run.page(40), run.page(41)) == (None, bytes(pages.page_bytes))
        with pytest.raises(NotMaterializable):
            store.page(PageKey(FORK, BlockNumber(40)))

    with closing(PageStore(tmp_path, pages, cipher)) as store:
        with monkeypatch.context() as full:
            free = image_reclaim._RESERVE_BYTES + len(content) // 2
            full.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
            with pytest.raises(DiskFull):
                await reclaim(store.images)
        assert file_bytes(tmp_path / "imports") == 0
        check()
        await reclaim(store.writable())
        check()
    assert file_bytes(tmp_path / "imports", "data.mdb") < 200_000


def killed_while_reclaiming(path, number):
    """Whether a child was killed, before or after its `number`-th change of a file."""
    if pid := os.fork():
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert status in {0, -signal.SIGKILL}
        return status != 0
    steps = iter(range(number, -1, -1))

    def dying(call):
        def wrapped(*arguments):
            next(steps) or os.kill(os.getpid(), signal.SIGKILL)
            result = call(*arguments)
            next(steps) or os.kill(os.getpid(), signal.SIGKILL)
            return result

        return wrapped

    status = 1
    try:
        with open_index(path) as index:
            for name in ("fdatasync", "fsync", "unlink", "replace"):
                setattr(os, name, dying(getattr(os, name)))
            asyncio.run(reclaim(index.images))
        status = 0
    finally:
        os._exit(status)


def test_a_kill_at_any_step_loses_nothing_and_leaves_nothing(tmp_path):
    """In a new process: other tests leave threads in this one, so it must not fork."""
    command = [sys.executable, "-m", "tests.unit.storage_node.test_image_store", tmp_path]
    subprocess.run(command, check=True, cwd=Path(__file__).parents[3])


def kill_at_each_step(tmp_path, work):
    async def prepare(path):
        if work == "conversion":
            return await legacy_index(path)
        with open_index(path) as index:
            return await half_dead(index)

    model, number, killed = asyncio.run(prepare(tmp_path / "first")), 0, True
    while killed:
        path = shutil.copytree(tmp_path / "first", tmp_path / str(number))
        killed = killed_while_reclaiming(path, number)
        with open_index(path) as index:
            assert contents_of(index.images) == model
            with index.images.database.begin() as transaction:
                listed = index.images.usage(transaction)
            assert file_bytes(path) == sum(file.size_bytes for file in listed)
            asyncio.run(reclaim(index.images))
            assert contents_of(index.images) == model
        assert file_bytes(path, "*") < 1.34 * len(model) * 8192 + 200_000
        number += 1
    assert number > 10


if __name__ == "__main__":
    lower_limits(pytest.MonkeyPatch())
    for each in ("conversion", "compaction"):
        kill_at_each_step(Path(sys.argv[1], each), each)
