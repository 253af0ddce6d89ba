"""The PostgreSQL binaries that Boreal runs, and the account that runs them.

An installation (`installation.py`) is run through a link tree: a directory of symbolic links to its
files and directories, with two exceptions. Extension files are rewritten to say who may create them
(`extensions.py`). `postgres` and `pg_ctl` are copies: they find all else by their real path.

PostgreSQL refuses to run as root, so Boreal started by root runs it as an unprivileged account. If
that account cannot reach the installation (a venv under /root, for example), all files are copied.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from boreal.engines import locales
from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.postgres import aws_extensions, packaged_extensions
from boreal.engines.postgres.build_choices import allowed_extensions
from boreal.engines.postgres.installation import (
    BUNDLED,
    Content,
    Installation,
    from_pypi,
    lay_out,
    obtain,
    vector_for,
)
from boreal.errors import BadUsage, ProcessFailed
from boreal.system import cached_files
from boreal.system.accounts import Account

TOOL_TIMEOUT_S = 600.0
"""The time limit of a PostgreSQL program. One that runs this long is hung, even on an overloaded
machine.
"""
_COPIED = ("bin/postgres", "bin/pg_ctl")
_LIBRARY_SYMBOLS = {"ICU": b"ucol_open", "LZ4": b"LZ4_decompress", "libxml": b"xmlInitParser"}


@dataclass(frozen=True, slots=True, kw_only=True)
class PostgresBinaries:
    """An installed PostgreSQL and the account to run it as."""

    home: Path
    account: Account
    origin: str = BUNDLED
    """The installation's directory, or `BUNDLED`."""
    version: str = ""
    """The server's version, for example 16.14, with the packager's suffix."""
    major: Major = ORIGINAL
    extensions: tuple[str, ...] = ()
    """The names of the available extensions."""

    def tool(self, name: str) -> Path:
        """The path of one of PostgreSQL's programs: postgres, psql, initdb, ..."""
        return self.home / "bin" / name

    def has_library(self, name: str) -> bool:
        """Whether the installation has a loadable module of this name."""
        places = ("lib/postgresql", "lib")
        plain = name not in {"", ".", ".."} and "/" not in name
        return plain and any((self.home / place / f"{name}.so").is_file() for place in places)

    def libraries(self) -> set[str] | None:
        """The optional libraries (ICU, LZ4, libxml) that the server was built with, and on which
        stored data can depend; None if unknown.
        """
        program = self.tool("postgres").read_bytes()
        if program.startswith(b"#!"):
            return None
        return {name for name, symbol in _LIBRARY_SYMBOLS.items() if symbol in program}

    def environment(self, extra: Mapping[str, str] | None = None) -> dict[str, str]:
        """A clean environment for PostgreSQL's programs, without the caller's PG* variables or
        locale.
        """
        kept = {key: os.environ[key] for key in ("PATH", "TERM", "TMPDIR") if key in os.environ}
        return {**kept, **locales.environment(), "LC_ALL": "C.UTF-8", "TZ": "UTC", **(extra or {})}

    def run(
        self,
        tool: str,
        *arguments: str,
        env: Mapping[str, str] | None = None,
        timeout_s: float = TOOL_TIMEOUT_S,
    ) -> str:
        """Run one of PostgreSQL's programs and return its output. Raises ProcessFailed if it
        fails.
        """
        command: Sequence[str] = [str(self.tool(tool)), *arguments]
        done = subprocess.run(
            command,
            env=self.environment(env),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd="/",
            timeout=timeout_s,
            check=False,
            **self.account.popen_arguments(),
        )
        if done.returncode != 0:
            raise ProcessFailed(
                f"{tool} exited with {done.returncode}: {done.stdout.strip()[-2000:]}"
            )
        return str(done.stdout)


def find_binaries(into: Path, postgres: str = BUNDLED) -> PostgresBinaries:
    """Build or repair, below `into`, the tree of symbolic links through which the installation
    `postgres` is run, and return its binaries.

    Raises BadUsage if the installation is unsupported, cannot be downloaded, or cannot be run by
    the server's account.
    """
    account = Account.unprivileged()
    installed = obtain(postgres, into)
    version = installed.version
    vector = vector_for(installed)
    sources = [installed, *([from_pypi(installed.major)] if vector else [])]
    linked = all(_may_run(each.home, account) for each in sources)
    files = lay_out(
        installed, whole_directories=linked, allowed=allowed_extensions(into, installed)
    )
    files |= vector | aws_extensions.files(installed, into.absolute())
    files |= packaged_extensions.files(installed, into.absolute())
    # The tree is named after its content, so concurrent processes agree on the name.
    listed = sorted((place, str(what)) for place, what in files.items())
    content = repr((version, linked, _COPIED, listed))
    if installed.padded:
        content += str(into.absolute())  # the path is patched into its programs
    digest = hashlib.sha256(content.encode()).hexdigest()
    directory = into.absolute() / f"postgresql-{digest[:16]}"
    if cached_files.needs_check(directory):
        _ensure_tree(directory / installed.place, installed, files, linked=linked)
        cached_files.mark_checked(directory)
    home = directory / installed.place
    if not _may_run(home, account):
        raise BadUsage(
            f"account {account.name} cannot run {home}/bin/postgres: one of its parent "
            "directories is closed to it. Use a --data-dir it can reach: /var/lib/boreal, say"
        )
    return PostgresBinaries(
        home=home,
        account=account,
        origin=postgres,
        version=version,
        major=installed.major,
        extensions=tuple(sorted(Path(each).stem for each in files if each.endswith(".control"))),
    )


def _may_run(home: Path, account: Account) -> bool:
    try:
        done = subprocess.run(
            [str(home / "bin" / "postgres"), "--version"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            timeout=TOOL_TIMEOUT_S,
            check=False,
            **account.popen_arguments(),
        )
    except PermissionError:
        return False
    return bool(done.returncode == 0)


def _ensure_tree(
    home: Path, installed: Installation, files: Mapping[str, Content], *, linked: bool
) -> None:
    """Write the missing or wrong files of the tree of symbolic links at `home`, through which an
    installation is run.
    """
    copied = (*_COPIED, "bin/initdb") if installed.padded else _COPIED
    for place, content in files.items():
        path = Path(os.path.normpath(home / place))
        if isinstance(content, str):
            cached_files.ensure_file(path, content.encode())
        elif linked and place not in copied:
            cached_files.ensure_link(path, content)
        elif place.startswith("bin/"):
            cached_files.ensure_file(path, installed.relocated(home, content), executable=True)
        else:
            cached_files.ensure_copy(path, content)
