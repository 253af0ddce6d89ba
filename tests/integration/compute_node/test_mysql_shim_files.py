"""MySQL's shim keeps files and volume equal, and never lets a change or a failure pass unnoticed.

Method: a Python process under the shim makes the calls, including ones that are rare in mysqld.
Its files are then compared with the volume, and read back through the holes of a new start.
"""

import errno
import os
import signal
import subprocess
import sys
import textwrap
from dataclasses import replace
from pathlib import Path

import pytest

from boreal.engines.mysql import items
from boreal.engines.mysql.items import PAGE_BYTES
from boreal.engines.mysql.redo_file import lsn_of
from boreal.engines.mysql.volume_state import VolumeFile
from compute_node.engines.mysql import shim
from compute_node.engines.mysql.shim import log_tables
from tests.support.compute_node.mysql_volume import SYSTEM, MemoryVolume, agent_of
from tests.support.storage_node.mysql_history import init_page, write_string
from tests.support.waiting import TIMEOUT_S, until

PRELUDE = """
import os, random, resource, signal, struct, sys, threading

def page(space, lsn=0, text=b""):
    head = bytes(16) + lsn.to_bytes(8, "big") + bytes(10) + space.to_bytes(4, "big")
    return (head.ljust(100, b"\\0") + text).ljust(16384, b"\\0")

def errno_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno

def link(old, new):  # as mysqld does; the os.link of Python 3.14 calls linkat
    import ctypes
    if ctypes.CDLL(None, use_errno=True).link(old, new):
        raise OSError(ctypes.get_errno(), "link")

class Redo:
    def __init__(self, sn):
        self.first, self.data = sn // 496, bytes(sn % 496)
        self.fd = os.open("#innodb_redo/#ib_redo0", os.O_RDWR)

    def write(self, records):
        self.data += records
        for n in range(len(self.data) // 496 + 1):
            part = self.data[n * 496 : n * 496 + 496]
            head = struct.pack(">IHHI", self.first + n + 1, 12 + len(part), 0, 1)
            os.pwrite(self.fd, (head + part).ljust(512, b"\\0"), 2048 + n * 512)
        return self.first * 512 + len(self.data) // 496 * 512 + len(self.data) % 496 + 12

    def checkpoint(self, lsn):
        os.pwrite(self.fd, struct.pack(">QQ", 0, lsn).ljust(512, b"\\0"), 512)
"""


def spawn(agent, script):
    return subprocess.Popen(
        [sys.executable, "-ISc", PRELUDE + textwrap.dedent(script)],
        cwd=agent.run_dir.parent / "data",
        env=agent.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def run(agent, script, code=0):
    with spawn(agent, script) as process:
        output = process.communicate(timeout=TIMEOUT_S)[0]
    assert process.returncode == code, output
    return output


def number_of(agent, name):
    return next(file.number for file in agent.start.files.values() if file.name == name)


@pytest.fixture
def volume():
    return MemoryVolume()


@pytest.mark.parametrize(
    ("name", "in_volume", "tablespace"),
    [
        *((name, True, True) for name in ("ibdata1", "undo_001", "u.ibu", "d/#sql-ib1.ibd")),
        *((f"mysql-bin-changelog.{end}", True, False) for end in ("000001", "index", "~rec~")),
        *((name, True, False) for name in ("binlog.1000000", "binlog.index", "undo_1_trunc.log")),
        *((name, True, False) for name in ("mysql/slow_log_213.sdi", "d/slow_log.CSV")),
        *((name, False, False) for name in log_tables.EMPTY_FILES),
        *((name, False, False) for name in ("ibtmp1", "auto.cnf", "relay.000001", "d/t.cfg")),
        *((name, False, False) for name in ("mysql/#sql-1_2.CSV", "mysql/#sql2-1-2.CSM")),
        *((name, False, False) for name in ("#innodb_redo/#ib_redo0", "#innodb_temp/temp_1.ibt")),
    ],
)
def test_which_files_belong_to_the_volume(name, in_volume, tablespace):
    assert (shim.is_volume_file(name), shim.is_tablespace(name)) == (in_volume, tablespace)


def test_a_log_is_appended_to_its_spool_if_it_has_one(volume, tmp_path):
    script = f"""
        os.symlink(f"/proc/self/fd/{{os.dup(1)}}", "{tmp_path}/general.log.spool")
        for name in ("general.log", "other.log"):
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
            os.write(os.open("{tmp_path}/" + name, flags), name.encode())
    """
    with agent_of(volume) as agent:
        assert run(agent, script) == "general.log"
    assert (tmp_path / "other.log").read_text() == "other.log"


def test_an_older_volumes_copies_of_the_log_tables_are_not_used(volume):
    state = volume.state()
    copies = {
        number: VolumeFile(number=number, name=name, size_bytes=len(content), space=items.NO_SPACE)
        for number, (name, content) in enumerate(log_tables.EMPTY_FILES.items(), state.next_file)
    }
    volume._first_state = replace(state, files={**state.files, **copies}, next_file=max(copies) + 1)
    with agent_of(volume) as agent:
        run(agent, "open('mysql/slow_log.CSV', 'w').write('a row'); os.mkdir('d')")
        until(lambda: "d" in volume.state().directories, "the later change")
    assert b"a row" not in volume.wal


RANDOM_CHANGES = """
    rng, opened = random.Random({seed}), []
    os.makedirs("d", exist_ok=True)
    for _ in range(120):
        name, other = (f"d/{{rng.randrange(5)}}" for _ in range(2))
        flags = rng.choice([0, 0, 0, 0, os.O_APPEND, os.O_APPEND, os.O_TRUNC])
        opened.append(os.open(name, os.O_WRONLY | os.O_CREAT | flags))
        fd, data = rng.choice(opened[-3:]), rng.randbytes(rng.choice([1, 300, 40000]))
        action = rng.randrange(12)
        if action < 4:
            os.write(fd, data)
        elif action < 8:
            os.pwrite(opened[-1], data, rng.randrange(90000)) if not flags else None
        elif action < 10:
            os.ftruncate(fd, rng.randrange(90000))
        else:
            os.rename(name, other) if action == 10 else os.unlink(name)
"""
DIGEST = """
    import zlib
    print([(name, zlib.crc32(open("d/" + name, "rb").read())) for name in sorted(os.listdir("d"))])
"""


def test_random_changes_equal_those_of_ordinary_files(volume, tmp_path):
    for seed in range(4):
        script = RANDOM_CHANGES.format(seed=seed)
        with agent_of(volume) as agent:
            run(agent, script)
            assert agent.differences() == []
        plain = [sys.executable, "-ISc", PRELUDE + textwrap.dedent(script + DIGEST)]
        expected = subprocess.check_output(plain, cwd=tmp_path, text=True, timeout=TIMEOUT_S)
        with agent_of(volume, writer=False) as agent:
            assert run(agent, DIGEST) == expected


def test_the_framing_equals_that_of_items_py_across_a_segment(volume):
    with agent_of(volume) as agent:
        framer = items.Framer(agent.start.end, agent.start.last_record, SYSTEM)
        first, before = len(volume.records), len(volume.wal)
        run(agent, "open('sys/big', 'wb').write(random.randbytes(17_000_000))")
    data = (raw[26:] if raw[24] == 255 else raw[29:] for _, _, raw, _ in volume.records[first:])
    assert b"".join(map(framer.record, data)) == volume.wal[before:]


def test_a_change_is_sent_without_a_sync_and_the_process_ends_with_its_agent(volume):
    with agent_of(volume) as agent, spawn(agent, "os.mkdir('d'); sys.stdin.read()") as process:
        until(lambda: "d" in volume.state().directories, "the directory")
        agent.fence()
        assert process.wait(TIMEOUT_S) == 70
    with agent_of(volume, writer=False) as agent, spawn(agent, "print(flush=True); input()") as p:
        p.stdout.readline()
        agent.disconnect()
        assert p.wait(TIMEOUT_S) == 70


def test_no_prefix_has_a_short_marker_of_an_undo_truncation(volume):
    with agent_of(volume) as agent:
        run(agent, "f = os.open('undo_1_trunc.log', os.O_RDWR | os.O_CREAT); os.fsync(f)")
        assert agent.differences() == []
    sizes = {
        file.size_bytes
        for record in volume.records
        for file in volume.prefix(record.end).state().files.values()
        if file.name == "undo_1_trunc.log"
    }
    assert sizes == {PAGE_BYTES}


def test_a_failed_fetch_is_an_error_and_a_failed_read_ahead_is_not(volume):
    with agent_of(volume) as agent:
        agent.unreadable.add((number_of(agent, "mysql.ibd"), 7))
        script = """
            fd = os.open("mysql.ibd", os.O_RDONLY)
            print(*(errno_of(os.pread, fd, 16384, n * 16384) for n in (4, 5, 6, 7, 8, 7)))
        """
        assert run(agent, script).splitlines()[-1] == f"None None None {errno.EIO} None {errno.EIO}"


def test_sequential_misses_read_ahead_at_any_descriptor(volume):
    with agent_of(volume) as agent:
        script = """
            limit = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 200_000)
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
            fd = os.dup2(os.open("mysql.ibd", os.O_RDONLY), limit - 1)
            for n in range(200):
                assert os.pread(fd, 16384, n * 16384)[4:8] in (n.to_bytes(4, "big"), bytes(4))
        """
        run(agent, script)
        assert [count for *_, count in agent.requests] == [1, 4, 16, 64, 64, 64]
        assert agent.differences() == []


def test_a_redo_file_takes_no_space(volume):
    with agent_of(volume) as agent:
        script = """
            fd = os.open("#innodb_redo/#ib_redo1_tmp", os.O_RDWR | os.O_CREAT)
            os.posix_fallocate(fd, 0, 32 << 20)
            os.posix_fallocate(fd, 0, 4096)
            assert os.fstat(fd).st_size == 32 << 20 and os.fstat(fd).st_blocks < 100
        """
        run(agent, script)


def test_the_zeros_of_a_new_temporary_tablespace_take_no_space(volume):
    with agent_of(volume) as agent:
        script = """
            fd, mib = os.open("ibtmp1", os.O_RDWR | os.O_CREAT), 1 << 20
            for number in range(12):
                assert os.pwrite(fd, bytes(mib), number * mib) == mib
            assert os.fstat(fd).st_size == 12 * mib and os.fstat(fd).st_blocks < 100
            os.pwrite(fd, b"row", 0)
            os.pwrite(fd, bytes(mib), 0)
            assert os.pread(fd, 3, 0) == bytes(3)
        """
        run(agent, script)


def test_a_busy_extent_is_fetched_whole(volume):
    with agent_of(volume) as agent:
        run(agent, "[os.pread(os.open('mysql.ibd', 0), 1, n << 14) for n in range(127, 63, -1)]")
        assert [request[2:] for request in agent.requests[7:]] == [(120, 1), (64, 56)]


def test_scattered_holes_of_a_busy_extent_take_one_request(volume):
    with agent_of(volume) as agent:
        run(agent, "[os.pread(os.open('mysql.ibd', 0), 1, n << 14) for n in range(127, 63, -5)]")
        assert [request[2:] for request in agent.requests[8:]] == [(64, 63)]
        assert agent.differences() == []


def test_prefetch_and_misses_fetch_no_block_twice(volume):
    with agent_of(volume, prefetch=True) as agent:
        undo = number_of(agent, "undo_002")
        script = "fd = os.open('undo_001', 0); [os.pread(fd, 1, n << 14) for n in range(300)]"
        with spawn(agent, script + "; input()") as process:
            until(lambda: agent.requests, "the prefetch")
            until(lambda: agent.counts().ranges_to_prefetch == 0, "the last range")
            process.communicate("\n", TIMEOUT_S)
    blocks = [(file, first + n) for file, _, first, count in agent.requests for n in range(count)]
    assert len(blocks) == len(set(blocks))
    assert set(blocks) >= {(undo, block) for block in range(300)}


@pytest.mark.parametrize("writer", [True, False])
def test_eviction_changes_no_read(volume, writer):
    """Each thread owns some blocks. The fake agent reads exactly at the shim's read point."""
    script = """
        from concurrent.futures import ThreadPoolExecutor
        old, new = os.open("mysql.ibd", os.O_RDWR), os.open("new.ibd", os.O_RDWR | os.O_CREAT)
        spaces = {old: int.from_bytes(os.pread(old, 4, 34), "big"), new: 77}
        os.pwrite(new, page(77), 0)
        os.ftruncate(new, 300 << 14)

        def use_pages(seed):
            chance, known = random.Random(seed), {}
            for turn in range(600):
                fd, at = place = chance.choice((old, new)), chance.randrange(seed, 300, 3) << 14
                if chance.random() < 0.3:
                    known[place] = page(spaces[fd], text=b"%d %d" % (seed, turn))
                    os.pwrite(fd, known[place], at)
                found = os.pread(fd, 16384, at)
                assert found[24:-8] == known.setdefault(place, found)[24:-8], place
            return known

        with ThreadPoolExecutor() as pool:
            results = pool.map(use_pages, (1, 2, 3))
            chance, logged = random.Random(0), b""
            log = os.open("binlog.000009", os.O_RDWR | os.O_CREAT | os.O_APPEND)
            for _ in range(100):
                logged += (more := chance.randbytes(chance.randrange(1, 20000)))
                os.write(log, more)
                at = chance.randrange(len(logged))
                assert os.pread(log, 30000, at) == logged[at : at + 30000]
            results = list(results)
        print("written", flush=True)
        input()
        assert os.pread(log, len(logged), 0) == logged
        for known in results:
            for (fd, at), content in known.items():
                assert os.pread(fd, 16384, at)[24:-8] == content[24:-8]
    """
    limit = 1 << 20
    with agent_of(volume, writer=writer, cache_bytes=limit) as agent, spawn(agent, script) as user:
        assert user.stdout.readline() == "written\n", user.stdout.read()
        if not writer:
            limit = agent.counts().changed_bytes
        until(lambda: agent.counts().cached_bytes <= limit, "the cache to shrink")
        files = (agent.run_dir.parent / "data").glob("*.*")
        assert sum(path.stat().st_blocks * 512 for path in files) < limit + (1 << 19)
        assert agent.counts().evicted_bytes > 0
        assert user.communicate("\n", TIMEOUT_S)[0] == ""
        assert user.returncode == 0


def test_a_fetch_never_overwrites_a_newer_page(volume):
    with agent_of(volume) as agent:
        script = """
            fd = os.open("mysql.ibd", os.O_RDWR)
            reader = threading.Thread(target=lambda: [os.pread(fd, 1, n << 14) for n in range(400)])
            reader.start()
            for n in range(1, 400, 3):
                os.pwrite(fd, page(2**32 - 2, text=b"new"), n << 14)
            reader.join()
            assert all(os.pread(fd, 3, (n << 14) + 100) == b"new" for n in range(1, 400, 3))
        """
        run(agent, script)
        assert agent.differences() == []


def tablespace_script(agent, steps):
    """Steps on page 1 of a new tablespace 9, which redo has initialized and which is flushed."""
    return f"""
        redo, fd = Redo({agent.start.redo_sn}), os.open("sys/t.ibd", os.O_RDWR | os.O_CREAT)
        os.pwrite(fd, page(9), 0)
        def flush(lsn, text):
            os.pwrite(fd, bytes(7) + b"\\1" + page(9, lsn, text)[8:], 16384)
        flush(redo.write({init_page(9, 1)!r}), b"")
        one, two = {write_string(9, 1, 100, b"a")!r}, {write_string(9, 1, 101, b"b")!r}
        {steps}
    """


@pytest.mark.parametrize(
    ("steps", "stored", "logged"),
    [
        ("flush(redo.write(one + two), b'ab')", b"ab\0", 0),
        ("redo.write(one[:4]); flush(redo.write(one[4:]), b'a')", b"a\0\0", 0),
        ("flush(redo.write(one), b'a.c')", b"a.c", 1),
        # A flush that is older than the page's redo
        ("a, b = redo.write(one), redo.write(two); flush(a, b'a'); flush(b, b'ab')", b"ab\0", 0),
        ("a = redo.write(one); redo.write(two); flush(a, b'a.c')", b"abc", 1),
        # A dirty page that was dropped: storage has its redo, and the local file does not
        ("a = redo.write(one); redo.checkpoint(a + 1); flush(a, b'')", b"\0\0\0", 1),
    ],
)
def test_a_flushed_page_is_logged_unless_redo_explains_it(volume, steps, stored, logged):
    with agent_of(volume) as agent:
        run(agent, tablespace_script(agent, steps))
        assert volume.page(items.fork_of(0, 9), 1, volume.end)[100:103] == stored
        assert agent.counts().pages_logged == 1 + logged


def test_a_checkpoint_releases_the_redo_of_a_dropped_tablespace(volume):
    with agent_of(volume) as agent:
        steps = "os.unlink('sys/t.ibd'); redo.checkpoint(redo.write(one) + 1); redo.write(two)"
        run(agent, tablespace_script(agent, steps))
        assert agent.counts().pending_redo_bytes == 12 + len(write_string(9, 1, 101, b"b"))
        assert volume.state().checkpoint_lsn > lsn_of(agent.start.redo_sn)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("os.writev(os.open('sys/f', os.O_WRONLY | os.O_CREAT), [b'x'])", "bypass the volume"),
        ("os.pwrite(os.open('mysql.ibd', os.O_RDWR), b'x', 16384)", "part of a page"),
        ("os.pwrite(os.open('mysql.ibd', os.O_RDWR), page(3), 16384)", "another tablespace"),
        ("Redo({sn}).write(bytes([0x80 | 120, 0, 0]))", "type 120"),
        ("r = Redo({sn}); r.write(b''); os.pread(r.fd, 512, 2048)", "reads its redo back"),
        ("Redo({sn} + 5000).write(b'x')", "redo jumps"),
        (
            "resource.setrlimit(resource.RLIMIT_FSIZE, (9, 9)); open('sys/f', 'w').write('x' * 99)",
            "cannot write sys/f in the data directory",
        ),
    ],
)
def test_it_exits_rather_than_go_on_wrongly(volume, script, message):
    with agent_of(volume) as agent:
        assert message in run(agent, script.format(sn=agent.start.redo_sn), code=70)


def test_it_aborts_rather_than_log_a_misaligned_record(volume):
    with agent_of(volume) as agent:
        start_file, wal = Path(agent.environment["BOREAL_MYSQL_SHIM"]), bytes(volume.wal)
        right, wrong = (end.to_bytes(8, "little") for end in (volume.end, volume.end + 1))
        start_file.write_bytes(start_file.read_bytes().replace(right, wrong, 1))
        script = "resource.setrlimit(resource.RLIMIT_CORE, (0, 0)); os.mkdir('d')"
        output = run(agent, script, code=-signal.SIGABRT)
    assert "invariant violated: a record begins at a multiple of 8" in output
    assert volume.wal == wal


@pytest.mark.parametrize(
    "call",
    [
        "link, b'mysql.ibd', b'other.ibd'",
        "os.rename, 'mysql.ibd', 'local'",
        "os.rename, 'sys', 'other'",
        "os.open, '../outside.ibd', os.O_RDWR | os.O_CREAT",
        "os.open, 'sys/copied.ibd', os.O_RDWR",
        "os.ftruncate, os.open('mysql.ibd', os.O_RDWR), 16384",
    ],
)
def test_what_the_volume_cannot_express_is_refused(volume, call):
    with agent_of(volume) as agent:
        copied = agent.run_dir.parent / "data/sys/copied.ibd"
        copied.write_bytes(os.urandom(PAGE_BYTES))
        assert run(agent, f"print(errno_of({call}))").split()[-1] == str(errno.EOPNOTSUPP)
        copied.unlink()
        assert agent.differences() == []
