"""The locales of the C library that PostgreSQL can use, and Aurora's among them.

A machine without `en_US.UTF-8` gets it compiled into the download cache, which needs no root, and
LOCPATH leads the servers there. glibc ignores its locale archive while that variable is set, so the
archive's locales are compiled too: databases may depend on them. Boreal has the sources of `en_US`
for a machine that lacks those too.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

from boreal.engines import POSTGRES
from boreal.engines.downloads import cached_download
from boreal.errors import BadUsage
from boreal.system import cached_files, libraries
from boreal.system.accounts import Account

DEFAULT: Final = "C.UTF-8"
"""The locale of a cluster that names none. It sorts by code point."""
AURORA: Final = "en_US.UTF-8"
_AURORA_AS_LISTED: Final = "en_US.utf8"
REMEDY: Final = (
    "Install the locale (Debian: apt-get install locales-all; Fedora: dnf install "
    "glibc-all-langpacks), and restart the fleet"
)
FALLBACK: Final = (
    f"text sorts by code point ({DEFAULT}) and not as on Aurora, because the machine lacked "
    f"{AURORA} when the cluster was created. New clusters get it"
)
"""The notice for a cluster to which Boreal 2.0 or earlier gave `DEFAULT` instead of `AURORA`."""
_SYSTEM_SOURCES: Final = "/usr/share/i18n"
_NAME: Final = re.compile(r"[A-Za-z][\w.@-]{0,62}", re.ASCII)
_TIMEOUT_S: Final = 300.0


@cache
def environment() -> Mapping[str, str]:
    """The environment variables that make Aurora's locale, `en_US.UTF-8`, available to a program.

    The locale is compiled if necessary. The result is empty if no variables are needed, or if
    compiling fails.
    """
    lister = shutil.which("locale", path=_search_path())
    if lister is None or _charmap(AURORA, {}):
        return {}
    names = [_AURORA_AS_LISTED, *_output(["localedef", "--list-archive"], {}).split()]
    key = hashlib.sha256(repr((os.confstr("CS_GNU_LIBC_VERSION"), lister, names)).encode())
    directory = cached_download(f"locales-{key.hexdigest()[:16]}")
    try:
        if cached_files.needs_check(directory):
            _compile(names, directory, lister)
    except OSError, subprocess.SubprocessError:
        return {}  # `check` reports it to those who want the locale
    variables = {"LOCPATH": str(directory), "PATH": f"{directory}/bin:{_search_path()}"}
    as_server = Account.unprivileged().popen_arguments()
    return variables if _charmap(AURORA, variables, **as_server) else {}


def encoding_of(name: str) -> str:
    """The encoding of a locale that the servers have, such as UTF-8; empty if they lack it."""
    return _charmap(name, environment()) if _NAME.fullmatch(name) else ""


def check(name: str, engine: str) -> None:
    """Raise BadUsage unless a new cluster, whose encoding is UTF-8, can have this locale."""
    if engine != POSTGRES:
        raise BadUsage("only PostgreSQL has a locale; for MySQL, set collation_server")
    if name in {DEFAULT, "C", "POSIX"}:
        return
    encoding = encoding_of(name)
    if not encoding and name in {AURORA, _AURORA_AS_LISTED}:
        raise BadUsage(
            f"this machine lacks the locale {AURORA}, and Boreal could not compile it into "
            f"{cached_download('locales').parent}. That needs glibc's localedef, and a directory "
            "that you can write and the servers' account can read; XDG_CACHE_HOME names another. "
            f"Or choose the locale {DEFAULT}, which sorts by code point"
        )
    if not encoding:
        raise BadUsage(f"the instances have no locale {name[:80]!r}. {REMEDY}")
    if encoding != "UTF-8":
        raise BadUsage(f"{name} is for {encoding}; choose a locale for UTF-8, such as {AURORA}")


def of_new_cluster(name: str | None, engine: str) -> str:
    """A new cluster's locale: `name`, or else Aurora's. MySQL has none. Raises BadUsage if the
    cluster cannot have it.
    """
    name = name or (AURORA if engine == POSTGRES else "")
    if name:
        check(name, engine)
    return name


def _compile(names: list[str], directory: Path, lister: str) -> None:
    # The system's sources come first: existing databases were sorted by them.
    sources = f"{_SYSTEM_SOURCES}:{libraries.find('i18n') or ''}"
    with tempfile.TemporaryDirectory(prefix="boreal-locales-") as scratch:
        for name in names:
            source, charmap = re.sub(r"\.[^@]*", "", name), _charmap(name, {}) or "UTF-8"
            command = ["localedef", "-i", source, "-f", charmap, f"{scratch}/{name}"]
            subprocess.run(
                command,
                env={"PATH": _search_path(), "I18NPATH": sources},
                capture_output=True,
                timeout=_TIMEOUT_S,
                check=True,
            )
        cached_files.ensure_copy(directory, Path(scratch))
    # initdb makes a collation for each line of `locale -a`, which ignores LOCPATH.
    script = f'#!/bin/sh\n[ "$1" != -a ] || echo {_AURORA_AS_LISTED}\nexec "{lister}" "$@"\n'
    cached_files.ensure_file(directory / "bin" / "locale", script.encode(), executable=True)
    cached_files.mark_checked(directory)


def _search_path() -> str:
    """The PATH for the locale programs, with the system's default directories added.

    The sort order must not depend on the PATH with which a fleet was started.
    """
    return f"{os.environ.get('PATH') or os.defpath}:{os.defpath}"


def _charmap(name: str, variables: Mapping[str, str], **account: Any) -> str:
    return _output(["locale", "charmap"], {**variables, "LC_ALL": name}, **account)


def _output(command: list[str], variables: Mapping[str, str], **account: Any) -> str:
    """Run a program and return its output; empty if it is missing or writes to standard error.

    `locale` reports errors that way, with exit code 0.
    """
    try:
        done = subprocess.run(
            command,
            env={"PATH": _search_path(), **variables},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            cwd="/",
            timeout=_TIMEOUT_S,
            check=False,
            **account,
        )
    except FileNotFoundError, PermissionError:
        return ""
    return "" if done.stderr else str(done.stdout).strip()
