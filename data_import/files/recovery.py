"""Recovers the private copy of a base backup, and serves it on a private socket.

The backup's configuration is never used: it could run commands, load libraries and connect to the
source's peers.
"""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, BorealError, CorruptData, ProcessFailed
from boreal.operations.printable import printable
from boreal.system.socket_paths import ShortPaths
from data_import.files.scratch import Scratch
from data_import.progress import progress

LOG = "postgres.log"
PORT = 5432
"""The temporary server's port, which only names its socket file."""
SESSION_OPTIONS = " ".join(
    f"-c {setting}"
    for setting in (
        *("session_preload_libraries=", "local_preload_libraries=", "role=none"),
        *("statement_timeout=0", "idle_in_transaction_session_timeout=0"),
    )
)
"""The connection options for the temporary server.

They override what ALTER ROLE and ALTER DATABASE have set, which a configuration file cannot.
"""

_REMOVED = (
    *("postgresql.auto.conf", "standby.signal", "recovery.signal", "recovery.conf"),
    *("postmaster.pid", "postmaster.opts"),
)
_SETTINGS = """
listen_addresses = ''
port = {port}
max_logical_replication_workers = 0
max_wal_senders = 0
max_prepared_transactions = {max_prepared_xacts}
max_locks_per_transaction = 1024
max_replication_slots = 100
autovacuum = off
fsync = off
dynamic_shared_memory_type = mmap
log_line_prefix = ''
log_min_error_statement = panic
"""
_SUPERUSER = (
    "copy (select pg_catalog.encode(pg_catalog.namesend(rolname), 'hex') from pg_catalog.pg_authid"
    " where rolsuper and rolcanlogin order by oid limit 1) to {path}\n"
)
_START_TIMEOUT_S = 300
_POLL_S = 0.05


@contextmanager
def recovered(binaries: PostgresBinaries, major: int, home: Scratch, data: Path) -> Iterator[str]:
    """Run a server on `data` with its socket in `home`. Yields the name of a superuser."""
    _configure(binaries, major, data)
    log = home.path / LOG
    postgres = str(binaries.tool("postgres"))
    with log.open("ab") as output, ShortPaths() as short:
        options = {"env": binaries.environment(), "stdout": output, "stderr": output}
        options |= binaries.account.popen_arguments()
        # Single-user mode recovers too, and needs no role's name: a backup does not say any.
        answer = home.path / "superuser"
        single = [postgres, "--single", "-D", str(data), "template1"]
        with (
            progress("replaying the backup's WAL", None),
            home.server(single, stdin=subprocess.PIPE, **options) as process,
        ):
            process.communicate(_SUPERUSER.format(path=literal(str(answer))).encode())
        if process.returncode != 0 or not answer.exists():
            raise explain(log)
        user = bytes.fromhex(answer.read_text()).decode(errors="replace")
        if not user:
            raise BadUsage("no superuser of the base backup may log in. Import a pg_dump")
        command = [postgres, "-D", str(data), "-k", str(short.of_directory(home.path))]
        with home.server(
            command, stdin=subprocess.DEVNULL, pass_fds=short.descriptors, **options
        ) as server:
            _wait_until_ready(server, data, log)
            yield user


def _configure(binaries: PostgresBinaries, major: int, data: Path) -> None:
    for name in _REMOVED:
        (data / name).unlink(missing_ok=True)
    control = binaries.run("pg_controldata", str(data))
    prepared = re.search(r"^max_prepared_xacts setting: *(\d+)$", control, re.MULTILINE)
    settings = _SETTINGS.format(port=PORT, max_prepared_xacts=prepared[1] if prepared else 0)
    files = {
        "postgresql.conf": settings + ("event_triggers = off\n" if major >= 17 else ""),
        "pg_hba.conf": "local all all trust\n",  # only the account can enter the socket's directory
        "pg_ident.conf": "",
    }
    for name, text in files.items():
        (data / name).write_text(text)
        binaries.account.own(data / name)


def _wait_until_ready(server: subprocess.Popen[bytes], data: Path, log: Path) -> None:
    """Wait until postmaster.pid says that the server is ready, or raise the error from its log."""
    deadline, lock_file = time.monotonic() + _START_TIMEOUT_S, data / "postmaster.pid"
    while not (lock_file.exists() and lock_file.read_text().split()[-1:] == ["ready"]):
        if server.poll() is not None or time.monotonic() > deadline:
            raise explain(log)
        time.sleep(_POLL_S)


def explain(log: Path) -> BorealError:
    """Build the error for a failed recovery of a base backup, from the temporary server's log."""
    text = log.read_text(errors="replace")
    if locale := re.search(r'initialized with LC_\w+ ("[^"]*")', text):
        return BadUsage(
            f"the base backup needs the locale {printable(locale[1])}, which this machine lacks. "
            "Install it (on Debian: apt-get install locales-all), or import a pg_dump"
        )
    lines = re.findall(r"^(?:FATAL|PANIC|ERROR|DETAIL): +(.*)", text, re.MULTILINE)
    cause = printable(". ".join(lines[-4:]) or text[-500:])
    if re.search(r"WAL ends before|could not locate (required|a valid) checkpoint", text):
        return CorruptData(f"the base backup's WAL is missing or damaged: {cause}")
    return ProcessFailed(f"the base backup cannot be recovered on this machine: {cause}")
