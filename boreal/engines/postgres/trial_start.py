"""A trial start of PostgreSQL with a configuration file, in a scratch data directory.

Only a start shows whether a file will do: PostgreSQL parses it, loads the libraries that it names,
has them check their own settings, and allocates shared memory. The trial is in single-user mode, so
it listens nowhere. It takes a few tenths of a second, and a run of initdb for a user's first trial
of a build.
"""

from __future__ import annotations

import io
import json
import re
import subprocess
import tempfile
import threading
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, lru_cache
from pathlib import Path
from typing import Final

from boreal.engines.downloads import cached_download
from boreal.engines.postgres.binaries import TOOL_TIMEOUT_S, PostgresBinaries
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, ProcessFailed
from boreal.observability import logs
from boreal.system.cached_files import ensure_file
from boreal.system.memory import memory_limit_bytes

_UNUSED: Final = ("base/4/", "base/5/")
"""The directories of the databases template0 and postgres, which a trial start does not need."""
_ON_DEMAND: Final = ("auto_explain", "pg_trgm", "plpgsql", "vector")
"""Libraries with settings that are checked only once a session loads them."""
_OVERRIDES: Final = (
    *("fsync=off", "dynamic_shared_memory_type=mmap", "statement_timeout=0", "exit_on_error=off"),
    *("log_min_messages=warning", "log_line_prefix=", "log_error_verbosity=default"),
    *("log_checkpoints=off", "log_statement=none", "lc_messages=C", "client_encoding=UTF8"),
)
"""The settings that the trial start forces because it depends on them. PostgreSQL still checks the
file's values for them.
"""
_RESULT: Final = "settings.json"
_QUERY: Final = """copy (select encode(convert_to(json_agg(s)::text, 'UTF8'), 'hex') from (
    select lower(name) as name, setting as value, context, vartype as kind,
        coalesce(boot_val, '') as default, short_desc as description,
        coalesce(array_to_string(enumvals, ','), min_val || '-' || max_val, '') as allowed
    from pg_settings) as s) to {path}""".replace("\n", " ")
_MIB: Final = 1024 * 1024

_one_at_a_time = threading.Lock()
_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """A row of pg_settings."""

    name: str
    """The setting's name, in lower case."""
    value: str
    """The value as PostgreSQL understood it: numbers are decimal, in the setting's base unit."""
    context: str
    kind: str
    default: str
    allowed: str
    description: str

    @property
    def is_static(self) -> bool:
        """Whether a change takes effect with the next start only."""
        return self.context in {"postmaster", "internal"}


def trial_start(engine: PostgresBinaries, configuration: str) -> Mapping[str, Setting]:
    """Start PostgreSQL with `configuration` as its postgresql.conf, and return all its settings by
    name.

    Raises BadUsage, in PostgreSQL's words, if it does not start or ignores a value. Raises
    ProcessFailed if no trial can be made here, which says nothing about the text. Blocks.
    """
    with _one_at_a_time:
        try:
            try:
                return _start(engine, configuration)
            except BadUsage:
                _check_trials_work(engine)
                raise
        except (OSError, zipfile.BadZipFile, subprocess.TimeoutExpired) as error:
            raise ProcessFailed(f"settings cannot be checked: {error}") from error


def _check_trials_work(engine: PostgresBinaries) -> None:
    try:
        _start(engine, "")
    except BadUsage as error:
        raise ProcessFailed(f"settings cannot be checked: {error.message}") from None


@lru_cache(maxsize=8)
def _start(engine: PostgresBinaries, configuration: str) -> Mapping[str, Setting]:
    with _data_directory(engine) as directory:
        (directory / "postgresql.conf").write_text(configuration, encoding="utf-8")
        where = ("-D", str(directory), *(f"--{each}" for each in _OVERRIDES))
        # First without allocating it: past a container's limit the kernel would kill the agent.
        needed_mib = int(_postgres(engine, *where, "-C", "shared_memory_size"))
        if needed_mib > (limit_mib := memory_limit_bytes() // _MIB):
            raise BadUsage(
                f"these settings take {needed_mib} MB of shared memory, and there are {limit_mib} "
                "MB. Lower shared_buffers, max_connections or max_locks_per_transaction"
            )
        result = directory / _RESULT
        statements = [f"load '{name}'" for name in _ON_DEMAND if engine.has_library(name)]
        statements += ["set standard_conforming_strings = on"]
        statements += [_QUERY.format(path=literal(str(result)))]
        _postgres(engine, "--single", *where, "template1", script="\n".join(statements) + "\n")
        rows = json.loads(bytes.fromhex(result.read_text()))
    return {row["name"]: Setting(**row) for row in rows}


def _postgres(engine: PostgresBinaries, *arguments: str, script: str = "") -> str:
    """Run `postgres` and return its output. Raises BadUsage if it fails, or warns that it ignores a
    value.
    """
    done = subprocess.run(
        [str(engine.tool("postgres")), *arguments],
        input=script,
        env=engine.environment(),
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        cwd="/",
        timeout=TOOL_TIMEOUT_S,
        check=False,
        **engine.account.popen_arguments(),
    )
    messages = [line.partition(":  ")[::2] for line in done.stderr.splitlines()]
    ignores = any(level.endswith("WARNING") and "parameter" in text for level, text in messages)
    if done.returncode == 0 and not ignores:
        return str(done.stdout)
    # What is wrong with a line comes at level LOG, before a FATAL that only names the file.
    levels = ("LOG", "WARNING", "ERROR", "FATAL", "DETAIL", "HINT")
    words = [
        text.rstrip(".")
        for level, text in messages
        if level.endswith(levels) and not text.startswith(("configuration file", "database system"))
    ]
    why = re.sub(r' in file "[^"]*" line \d+', "", ". ".join(dict.fromkeys(words)))
    raise BadUsage(why[:2000] or done.stderr.strip()[-2000:])


@contextmanager
def _scratch(engine: PostgresBinaries) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="boreal-settings-") as name:
        engine.account.own(Path(name))
        yield Path(name)


@contextmanager
def _data_directory(engine: PostgresBinaries) -> Iterator[Path]:
    """Yield a fresh scratch data directory, so that no trial depends on how another one ended."""
    with _scratch(engine) as directory:
        with zipfile.ZipFile(io.BytesIO(_template(engine))) as archive:
            archive.extractall(directory)
        for path in directory.rglob("*"):
            engine.account.own(path)
        yield directory


@cache
def _template(engine: PostgresBinaries) -> bytes:
    """A zipped data directory as initdb leaves it, which all fleets share in the user's cache."""
    # Not the program's content: each fleet's copy has that fleet's path in it.
    build = f"{engine.version.partition(' ')[0]}-{engine.tool('postgres').stat().st_size}"
    path = cached_download("trial-starts") / f"postgresql-{build}.zip"
    if _is_intact(path):
        return path.read_bytes()
    packed = io.BytesIO()
    with _scratch(engine) as directory:
        options = ("--encoding=UTF8", "--locale=C.UTF-8", "--auth=reject", "--no-sync")
        engine.run("initdb", f"--pgdata={directory}", *options, "-cdynamic_shared_memory_type=mmap")
        with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            for each in directory.rglob("*"):
                if not (name := str(each.relative_to(directory))).startswith(_UNUSED):
                    archive.write(each, name)
    try:
        ensure_file(path, packed.getvalue())
    except OSError as error:  # in a container's image, for example
        _log.debug("each process runs initdb to check settings", why=str(error))
    return packed.getvalue()


def _is_intact(template: Path) -> bool:
    try:
        with zipfile.ZipFile(template) as archive:
            return archive.testzip() is None
    except OSError, EOFError, ValueError, RuntimeError, zipfile.BadZipFile, zlib.error:
        return False
