"""The stock PostgreSQL 16 we run: where its binaries are, and which account may run them.

It is one that somebody installed (`installation.py`), but run through a directory of our own, whose
files are links to that one's, except for a few: extensions say there who may create them
(`extensions.py`), and `postgres` is a copy, since it looks for the rest from where it lies.

PostgreSQL refuses to run as root, so a root-started Boreal runs it as an unprivileged account.
Where that cannot reach the installation (a virtual environment under /root, say) all are copies.
"""

from __future__ import annotations

import hashlib
import os
import pwd
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from boreal.engines.postgres.installation import (
    BUNDLED,
    HOME,
    Content,
    Installation,
    bundled,
    lay_out,
    locate,
    vector_for,
    wheel,
)
from boreal.errors import BadUsage, ProcessFailed

_ACCOUNTS = ("postgres", "nobody")
"""Unprivileged accounts to drop to, the first that exists."""

HANGS_S = 600.0
"""None of PostgreSQL's programs takes so long, however late the machine is: that one hangs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """An operating-system account."""

    name: str
    uid: int
    gid: int

    @classmethod
    def current(cls) -> Account:
        """The account this process runs as."""
        return cls._of(pwd.getpwuid(os.geteuid()))

    @classmethod
    def unprivileged(cls) -> Account:
        """The account PostgreSQL is to run as: our own, unless we are root."""
        if os.geteuid() != 0:
            return cls.current()
        for name in _ACCOUNTS:
            try:
                return cls._of(pwd.getpwnam(name))
            except KeyError:
                continue
        raise BadUsage(
            f"PostgreSQL does not run as root, and there is no account {' or '.join(_ACCOUNTS)} to "
            "run it as. Create one: useradd --system postgres"
        )

    @classmethod
    def _of(cls, entry: pwd.struct_passwd) -> Account:
        return cls(name=entry.pw_name, uid=entry.pw_uid, gid=entry.pw_gid)

    def popen_arguments(self) -> dict[str, Any]:
        """What subprocess needs to start a child as this account; nothing if it is ours already."""
        if self.uid == os.geteuid():
            return {}
        return {"user": self.uid, "group": self.gid, "extra_groups": []}

    def own(self, path: Path) -> None:
        """Make `path` this account's."""
        if self.uid != os.geteuid():
            os.chown(path, self.uid, self.gid, follow_symlinks=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class PostgresBinaries:
    """An installed PostgreSQL and the account to run it as."""

    home: Path
    account: Account
    origin: str = BUNDLED
    """The installation it is: its directory, or the one that comes with Boreal."""
    version: str = ""
    """16.14, say, and what its packagers added."""
    extensions: tuple[str, ...] = ()
    """Those that can be created in its databases, by some user."""

    def tool(self, name: str) -> Path:
        """The path of one of its programs: postgres, psql, initdb, ..."""
        return self.home / "bin" / name

    def has_library(self, name: str) -> bool:
        """Whether it finds a module of that name to load."""
        places = ("lib/postgresql", "lib")
        plain = name not in {"", ".", ".."} and "/" not in name
        return plain and any((self.home / place / f"{name}.so").is_file() for place in places)

    def environment(self, extra: Mapping[str, str] | None = None) -> dict[str, str]:
        """A clean environment for its programs: nothing of the caller's PG* settings or locale."""
        kept = {key: os.environ[key] for key in ("PATH", "TERM", "TMPDIR") if key in os.environ}
        return {**kept, "LC_ALL": "C.UTF-8", "TZ": "UTC", **(extra or {})}

    def run(
        self,
        tool: str,
        *arguments: str,
        env: Mapping[str, str] | None = None,
        timeout_s: float = HANGS_S,
    ) -> str:
        """Run one of its programs to the end; return its output. ProcessFailed if it fails."""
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
    """Make the PostgreSQL installed in `postgres` usable, in a directory below `into`, once.

    BadUsage if it is no PostgreSQL 16, or if the account that is to run it cannot get at it.
    """
    account = Account.unprivileged()
    installed = bundled() if postgres == BUNDLED else locate(Path(postgres))
    version = installed.version
    vector = vector_for(installed)
    files = {**lay_out(installed), **vector}
    sources = [installed, *([wheel()] if vector else [])]
    linked = all(_may_run(each.home, account) for each in sources)
    # All that tells one directory from another: two processes that see the same agree on its name.
    content = repr((version, linked, sorted((place, str(what)) for place, what in files.items())))
    if installed.padded:
        content += str(into.absolute())  # its programs know where they are
    digest = hashlib.sha256(content.encode()).hexdigest()
    directory = into.absolute() / f"postgresql-{digest[:16]}"
    if not directory.exists():
        _make(directory, installed, files, linked=linked)
    home = directory / HOME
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
            timeout=HANGS_S,
            check=False,
            **account.popen_arguments(),
        )
    except PermissionError:
        return False
    return bool(done.returncode == 0)


def _make(
    directory: Path, installed: Installation, files: Mapping[str, Content], *, linked: bool
) -> None:
    """Write the directory; it appears whole or not at all."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    scratch = directory.with_name(f"{directory.name}.{os.getpid()}")
    shutil.rmtree(scratch, ignore_errors=True)  # of a killed process that had our pid
    copied = ("bin/postgres", "bin/initdb") if installed.padded else ("bin/postgres",)
    for place, content in files.items():
        path = Path(os.path.normpath(scratch / HOME / place))
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            path.write_text(content)
        elif linked and place not in copied:
            path.symlink_to(content)
        elif place.startswith("bin/"):
            path.write_bytes(installed.program_for(directory / HOME, content))
            path.chmod(0o755)
        elif content.is_dir():
            shutil.copytree(content, path)
        else:
            shutil.copyfile(content, path)
            path.chmod(0o755 if os.access(content, os.X_OK) else 0o644)
    for path in (scratch, *scratch.rglob("*")):
        if path.is_dir() and not path.is_symlink():
            path.chmod(0o755)  # whatever the umask
    try:
        scratch.rename(directory)
    except OSError:  # another process was first; its directory serves as well
        shutil.rmtree(scratch)
