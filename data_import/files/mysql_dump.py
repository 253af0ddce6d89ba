"""Imports a file that is written for the `mysql` client: a dump, an export or a script."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from data_import.files.compression import chunks_of, with_progress
from data_import.files.text import Text
from data_import.mysql.dump import Dump
from data_import.mysql.load import DEFAULT_DATABASE, load_dump
from data_import.mysql.script import Script
from data_import.source import Finding, Job, left_behind, note
from data_import.truncation import UNVERIFIED


class MysqlDump:
    """A MySQL dump or script as an import source.

    It is read once to check it, and again to load it.
    """

    def __init__(self, path: Path, *, is_script: bool) -> None:
        self._path, self._is_script = path, is_script

    def check(self) -> Sequence[Finding]:
        """Report what would be skipped or changed.

        Raises BorealError if the file is truncated or damaged.
        """
        dump = Dump(())
        with with_progress("checking the dump", self._path) as content:
            script = Script(chunks_of(Text(content).content))
            for statement in script:
                dump.translate(statement)
                script.backslash_escapes = dump.backslash_escapes
        databases = sorted({name or DEFAULT_DATABASE for name in dump.databases})
        return [
            *map(left_behind, dump.end()),
            *([] if dump.sections.has_any else [note(UNVERIFIED)]),
            *([note("databases", databases)] if databases else []),
        ]

    def copy(self, job: Job) -> None:
        """Load the file into the new cluster."""
        with with_progress("loading the dump", self._path) as content:
            chunks = chunks_of(Text(content).content)
            load_dump(chunks, job.target, job.reporter, is_script=self._is_script)
