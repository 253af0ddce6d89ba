"""Copies the definitions of the source's objects, by mysqldump."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from boreal.errors import ProcessFailed
from boreal.migration.mysql.address import Address
from boreal.migration.mysql.dump import Labels
from boreal.migration.mysql.inventory import Name
from boreal.migration.mysql.labels import read_labels
from boreal.migration.mysql.load import load_dump
from boreal.migration.source import Job
from boreal.operations.printable import printable

_CHUNK_BYTES = 2**16
_MESSAGE_BYTES = 2000
_OPTIONS = (
    "--no-defaults",
    "--no-login-paths",
    "--protocol=TCP",
    "--get-server-public-key",
    "--default-character-set=utf8mb4",
    "--no-data",
    "--no-tablespaces",
    "--skip-lock-tables",
    "--skip-add-drop-table",
    "--set-gtid-purged=OFF",
    "--column-statistics=0",
)
_ONLY_TRIGGERS = ("--triggers", "--no-create-db", "--no-create-info", "--ignore-views")


@dataclass(frozen=True, slots=True, kw_only=True)
class Schema:
    """The definitions of the source's objects."""

    find_mysqldump: Callable[[], Path]
    """It may have to download the program."""
    address: Address

    def copy_all_but_triggers(self, job: Job, databases: Sequence[str]) -> None:
        """Create the databases with their tables, views, routines and disabled events."""
        with self.address.connect() as source:
            labels = read_labels(source)
        options = ("--skip-triggers", "--routines", "--events", "--databases")
        self._copy(job, options, databases, labels)

    def copy_triggers(self, job: Job, databases: Sequence[str]) -> None:
        """They follow the rows, for which they must not fire."""
        self._copy(job, (*_ONLY_TRIGGERS, "--databases"), databases)

    def copy_triggers_of(self, job: Job, table: Name) -> None:
        """`copy_triggers` for one table."""
        self._copy(job, _ONLY_TRIGGERS, (table.schema, table.name))

    def _copy(
        self, job: Job, options: Sequence[str], names: Sequence[str], labels: Labels | None = None
    ) -> None:
        if names:
            with closing(self._dump((*options, "--", *names))) as chunks:
                load_dump(chunks, job.target, job.reporter, enable_events=False, labels=labels)

    def _dump(self, arguments: Sequence[str]) -> Generator[bytes]:
        address = self.address
        login = (f"--host={address.host}", f"--port={address.port}", f"--user={address.user}")
        command = [str(self.find_mysqldump()), *_OPTIONS, *login, f"--ssl-mode={address.ssl_mode}"]
        with (
            tempfile.TemporaryFile() as errors,
            subprocess.Popen(
                [*command, *arguments],
                env={"MYSQL_PWD": address.password},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
            ) as process,
        ):
            try:
                while process.stdout and (chunk := process.stdout.read(_CHUNK_BYTES)):
                    yield chunk
                process.wait()
            finally:
                process.kill()
            if process.returncode:
                errors.seek(0)
                message = errors.read(_MESSAGE_BYTES).decode(errors="replace").strip()
                raise ProcessFailed(printable(f"reading the source's schema failed: {message}"))
