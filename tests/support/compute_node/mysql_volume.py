"""A stock mysqld under its shim, on a volume that is kept in this process.

The volume stands in for the agent and the storage nodes, so that a test can withhold the VDL, fail
a read, or start from any prefix of the WAL. It decodes and applies WAL with the nodes' own code.
"""

from __future__ import annotations

import shutil
import signal
import socket
import tempfile
import threading
import uuid
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines.mysql import items, log_format
from boreal.engines.mysql.items import PAGE_BYTES, fork_of
from boreal.engines.mysql.native.changes import Operation, apply_record
from boreal.engines.mysql.volume_state import Replayer
from boreal.types import PageKey
from compute_node.engines.mysql import bootstrap, shim
from compute_node.engines.mysql.data_directory import NewRedo, lay_out, make_empty
from compute_node.engines.mysql.shim.start_reads import start_reads
from compute_node.lease import Lease
from compute_node.sockets import listen_for
from tests.support.mysql_server import StockMysql, initialized, mysql_binaries
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

SYSTEM = 4711
ZEROS = bytes(PAGE_BYTES)
_UUID = uuid.UUID(int=4711, version=4)
SETTINGS = {
    "innodb_use_native_aio": "OFF",
    "innodb_flush_method": "fsync",
    "innodb_doublewrite": "OFF",
    "innodb_extend_and_initialize": "OFF",
    "innodb_log_writer_threads": "OFF",
    "innodb_buffer_pool_load_at_startup": "OFF",
    "performance_schema": "OFF",
    "skip_name_resolve": "ON",
    "log_bin": "binlog",
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
}


@cache
def _initial():
    """The state and pages of a new volume, and the certificates that MySQL made."""
    data = initialized(mysql_binaries())
    _, state = bootstrap.first_state(data, SYSTEM)
    pages = {
        (run.relation, run.first + at // PAGE_BYTES): run.pages[at : at + PAGE_BYTES]
        for run in bootstrap.base_pages(data, state)
        for at in range(0, len(run.pages), PAGE_BYTES)
    }
    return state, pages, {pem.name: pem.read_bytes() for pem in data.glob("*.pem")}


class MemoryVolume:
    """The WAL after a new volume's first state, and every page as of any of its records."""

    def __init__(self):
        self._first_state, self._first_pages, _ = _initial()
        self._decoder = log_format.decoder(self._first_state.end)
        self._changes = defaultdict(dict)
        self._truncations = defaultdict(list)
        self._lock = threading.Lock()
        self.wal = bytearray()
        self.records = []
        self.end = self._first_state.end

    def append(self, wal):
        with self._lock:
            self.wal += wal
            for record in self._decoder.feed(wal):
                self._index(record)
                self.records.append(record)
                self.end = record.end

    def _index(self, record):
        for tablespace, relation, block, operation in record.blocks:
            if operation >= Operation.TRUNCATE:
                self._truncations[tablespace, relation].append((record.end, block))
            else:
                changes = self._changes[tablespace, relation, block]
                initializes = operation >= Operation.INIT or changes.get(record.end, (0, False))[1]
                changes[record.end] = (record.raw, initializes)

    def page(self, fork, block, at):
        with self._lock:
            changes = list(self._changes[fork.tablespace, fork.relation, block].items())
            truncations = list(self._truncations[fork.tablespace, fork.relation])
        bases = [end for end, first in truncations if first <= block and end <= at]
        bases += [end for end, (_, initializes) in changes if initializes and end <= at]
        page = bytearray(ZEROS if bases else self._first_pages.get((fork, block), ZEROS))
        since = max(bases, default=0)
        for end, (raw, _) in changes:
            if since <= end <= at and apply_record(page, PageKey(fork, block), raw):
                return None
        return bytes(page)

    def state(self):
        replayer = Replayer(self._first_state)
        replayer.feed(self._until(self.end))
        return replayer.state

    def prefix(self, end):
        """A new volume with the WAL up to the record end `end`."""
        volume = MemoryVolume()
        volume.append(self._until(end))
        return volume

    def _until(self, end):
        with self._lock:
            return bytes(self.wal[: end - self._first_state.end])


class Agent:
    """The shim's two sockets and its lease, for one run of a process on `volume`."""

    def __init__(self, volume, home, *, writer, prefetch, cache_bytes):
        self.volume, self.run_dir = volume, home / "run"
        self.handover = self.run_dir / "handover"
        self.requests = []
        """Each page request: file, space, first block, count."""
        self.unreadable = set()
        """Pairs of file number and block whose reads fail."""
        self._acknowledging, self._wal = True, None
        self._lock, self._sockets, self._threads = threading.Lock(), [], []
        account, state = mysql_binaries().account, volume.state()
        redo = NewRedo.after(state)
        make_empty(self.run_dir, account)
        lay_out(home / "data", state, redo, _UUID, account)
        if writer:
            volume.append(items.Framer(state.end, state.last_record, SYSTEM).record(redo.items()))
            self._listen("wal", self._take_wal)
        self.start = replace(volume.state(), redo_sn=redo.end_sn)
        self._read_point = self.start.end
        self._listen("pages", self._serve_pages)
        self.lease = Lease(self.run_dir / "pages", account)
        self.environment = shim.prepare(
            library=shim.install(home),
            data_dir=home / "data",
            run_dir=self.run_dir,
            state=self.start,
            system_identifier=SYSTEM,
            page_socket=self.run_dir / "pages",
            wal_socket=self.run_dir / "wal" if writer else None,
            account=account,
            handover_socket=self.handover,
            prefetch=start_reads(self.start) if prefetch else (),
            cache_bytes=cache_bytes,
        )

    def counts(self):
        return shim.Counters(self.run_dir).read()

    @contextmanager
    def withholding_vdl(self):
        """As if the write quorum were lost."""
        with self._lock:
            self._acknowledging = False
        try:
            yield
        finally:
            self._acknowledging = True
            self._acknowledge()

    def fence(self):
        self._wal.shutdown(socket.SHUT_RDWR)

    def disconnect(self):
        for each in self._sockets:  # it grows while a listener is open
            with suppress(OSError):  # the peer is gone
                each.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(TIMEOUT_S)

    def close(self):
        self.disconnect()
        for each in (*self._sockets, self.lease):
            each.close()

    def _spawn(self, serve, connection):
        def run():
            with suppress(OSError):  # the process or the test has ended
                serve(connection)

        self._sockets.append(connection)
        self._threads.append(thread := threading.Thread(target=run, daemon=True))
        thread.start()

    def _listen(self, name, serve):
        def accept(listener):
            while True:
                self._spawn(serve, listener.accept()[0])

        listener = listen_for(mysql_binaries().account, self.run_dir / name)
        listener.listen()
        self._spawn(accept, listener)

    def _take_wal(self, connection):
        self._wal = connection
        while wal := connection.recv(1 << 20):
            self.volume.append(wal)
            self._acknowledge()

    def _acknowledge(self):
        with self._lock, suppress(OSError):  # fenced
            if self._acknowledging:
                self._wal.sendall(shim.VDL.pack(self.volume.end))

    def _serve_pages(self, connection):
        while request := connection.recv(shim.PAGE_REQUEST.size, socket.MSG_WAITALL):
            file, space, first, count = request = shim.PAGE_REQUEST.unpack(request)
            if count:
                self.requests.append(request)
            else:
                self._read_point = file << 32 | space
            blocks = range(first, first + count)
            pages = [self.volume.page(fork_of(file, space), n, self._read_point) for n in blocks]
            if None in pages or any((file, block) in self.unreadable for block in blocks):
                connection.sendall(shim.PAGE_STATUS.pack(1))
            else:
                connection.sendall(shim.PAGE_STATUS.pack(0) + b"".join(pages))

    def differences(self):
        """Where the local files differ from the volume. Nothing may be changing them."""
        data, state = self.run_dir.parent / "data", self.volume.state()
        local = {str(path.relative_to(data)): path for path in data.rglob("*")}
        directories = {name for name, path in local.items() if path.is_dir()}
        sizes = {
            (name, path.stat().st_size)
            for name, path in local.items()
            if name not in directories and shim.is_volume_file(name)
        }
        found = list(set(filter(shim.is_volume_directory, directories)) ^ state.directories)
        found += sizes ^ {(file.name, file.size_bytes) for file in state.files.values()}
        return found or [
            (file.name, block)
            for file in state.files.values()
            for block in self._differing_blocks(file, local[file.name], state.end)
        ]

    def _may_be_a_hole(self, file, block, local):
        """A block that reads as zeros is one, unless the volume has changed it since."""
        if not ZEROS.startswith(local):
            return False
        fork = fork_of(file.number, file.space)
        return (
            len({self.volume.page(fork, block, x) for x in (self._read_point, self.volume.end)})
            == 1
        )

    def _differing_blocks(self, file, path, at):
        compared = _comparable if shim.is_tablespace(file.name) else bytes
        with path.open("rb") as content:
            for block, page in enumerate(iter(lambda: content.read(PAGE_BYTES), b"")):
                if not self._may_be_a_hole(file, block, page):
                    stored = self.volume.page(fork_of(file.number, file.space), block, at)
                    if not stored or compared(stored) != compared(page.ljust(PAGE_BYTES, b"\0")):
                        yield block


def _comparable(page):
    """A page without its checksums and LSN."""
    return page[4:16] + page[24:-8]


@contextmanager
def agent_of(volume, *, writer=True, prefetch=False, cache_bytes=0):
    """Lay out the volume in a new directory, and serve what runs with `environment`."""
    home = Path(tempfile.mkdtemp(prefix="boreal-shim-"))
    try:
        home.chmod(0o755)
        mysql_binaries().account.own(home)
        with closing(
            Agent(volume, home, writer=writer, prefetch=prefetch, cache_bytes=cache_bytes)
        ) as agent:
            yield agent
    finally:
        shutil.rmtree(home, ignore_errors=True)


class ShimmedMysql(StockMysql):
    def __init__(self, agent, settings):
        home = agent.run_dir.parent
        super().__init__(mysql_binaries(), home, *free_ports(1), settings, agent.environment)
        self.agent = agent
        for name, content in _initial()[2].items():
            (self.data / name).write_bytes(content)

    def connect_by_tcp(self, *, tls=False, **options):
        """A session of the user `app`, which `allow_clients` creates."""
        security = {"ssl": {"check_hostname": False}} if tls else {"ssl_disabled": True}
        return MysqlConnection(
            host="127.0.0.1", port=self.port, user="app", autocommit=True, **security, **options
        )

    def allow_clients(self):
        self.run("CREATE USER app", "GRANT ALL ON *.* TO app")

    def exit_code(self):
        return self._process.wait(TIMEOUT_S)

    def shut_down(self):
        """Have InnoDB flush every page and exit, and wait for the last WAL."""
        self.stop()
        until(lambda: self.agent.volume.end == self.agent.counts().wal_end, "the last WAL")


@contextmanager
def mysql_on(volume, settings=None, *, writer=True):
    """Run a server on the volume; it is killed and its directory removed after."""
    with ExitStack() as stack:
        agent = stack.enter_context(agent_of(volume, writer=writer, prefetch=True))
        server = ShimmedMysql(agent, SETTINGS | (settings or {}))
        stack.callback(server.stop, signal.SIGKILL)
        server.start()
        yield server
