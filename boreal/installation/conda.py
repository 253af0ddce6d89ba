"""Atomic installation of packages from conda-forge, with progress."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import re
import shutil
import stat
from collections.abc import Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path
from urllib.parse import unquote, urlsplit

import rattler
from rattler import exceptions
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, TaskID

from boreal.concurrency import locks
from boreal.errors import BadUsage, CorruptData
from boreal.installation import conda_lock
from boreal.system import cached_files
from boreal.system.files import make_public_directory

CHANNEL_VARIABLE = "BOREAL_CONDA_CHANNEL"
"""The environment variable for the URL or directory of a mirror of conda-forge."""

_UNUSED = ("include", "man", "share/doc", "share/info", "share/man", "lib/*.a")
_REQUEST_TIMEOUT_S = 600
_TIMEOUT_S = 1800
DOWNLOAD_ERRORS = (
    exceptions.FetchRepoDataError,
    exceptions.GatewayError,
    exceptions.InstallerError,
    exceptions.InvalidChannelError,
    exceptions.InvalidUrlError,
    exceptions.SolverError,
    CorruptData,
    TimeoutError,
)


def configured_channel() -> str:
    """The conda channel to download from: conda-forge, or its mirror, whose URL may hold
    credentials.
    """
    return os.environ.get(CHANNEL_VARIABLE) or "conda-forge"


def without_credentials(text: str) -> str:
    """The text without the user, the password and conda's `/t/TOKEN` of the channel's URLs."""
    login = configured_channel().split("://", 1)[-1].rpartition("@")[0]
    if login:  # as it was typed, it may have a space or lack a scheme
        text = text.replace(f"{login}@", "****@")
    return re.sub(r"(?<=://)[^\s/]+(?=@)|(?<=/t/)[^\s/]+", "****", text)


def install(
    specs: Sequence[str], prefix: Path, *, remedy: str = "", unused: Sequence[str] = ()
) -> None:
    """Install packages and their dependencies into `prefix`, unless it is there and intact.

    The packages are those of `conda_lock.required`, else the newest that fit `specs`.
    `prefix` appears complete or not at all, and concurrent callers wait for the first. Progress
    goes to stderr. Raises BadUsage; its message ends with `remedy` if the download failed.
    `unused` holds glob patterns, relative to `prefix`, of files and directories to leave out.
    """
    if not cached_files.needs_check(prefix):
        return
    what, channel = ", ".join(specs), without_credentials(configured_channel())
    console = Console(stderr=True, markup=False, highlight=False, soft_wrap=True)
    scratch = prefix.with_name(f"{prefix.name}.partial")
    try:
        make_public_directory(prefix.parent)
        with locks.held(
            prefix.with_name(f"{prefix.name}.lock"),
            within_s=_TIMEOUT_S,
            tell=lambda pid: console.print(f"  waiting for another process ({pid}) to download it"),
            otherwise=lambda pid: BadUsage(f"process {pid} is still downloading {what}; end it"),
        ):
            if not cached_files.needs_check(prefix):
                return
            if prefix.exists():
                damaged = _damaged_file(prefix, (*_UNUSED, *unused))
                if damaged is None:
                    cached_files.mark_checked(prefix)
                    return
                console.print(f"  {damaged} is damaged")
            console.print(f"  downloading {what} from {channel} into {prefix}")
            shutil.rmtree(scratch, ignore_errors=True)  # left by a killed process
            try:
                _run(_download(specs, scratch, prefix, console))
                _publish(scratch / "prefix", prefix, unused)
            finally:
                shutil.rmtree(scratch, ignore_errors=True)
    except DOWNLOAD_ERRORS as error:
        cause = " ".join(without_credentials(str(error)).split())
        cause = cause or f"not finished after {_TIMEOUT_S} s"
        state = "damaged" if prefix.exists() else "not"
        raise BadUsage(
            f"{what} is {state} in {prefix} and cannot be downloaded from {channel}: {cause}\n"
            f"Connect to the network and try again, or set {CHANNEL_VARIABLE} to a mirror. {remedy}"
        ) from None  # a traceback would show the credentials
    except (OSError, exceptions.IoError) as error:
        raise BadUsage(
            f"cannot install {what} into {prefix}: {error}. Set XDG_CACHE_HOME to a writable "
            "directory with 400 MB free"
        ) from error


def _damaged_file(prefix: Path, unused: Sequence[str]) -> Path | None:
    """Find a file of an installation that differs from conda's record, or an unreadable record;
    None if all are intact.
    """
    left_out = [*unused, *(f"{pattern}/*" for pattern in unused)]
    for record in prefix.glob("conda-meta/*.json"):
        try:
            checksums: dict[str, str | None] = {
                file["_path"]: file.get("sha256_in_prefix") or file.get("sha256")
                for file in json.loads(record.read_bytes())["paths_data"]["paths"]
            }
        except OSError, ValueError, LookupError, TypeError:
            return record
        for name, sha256 in checksums.items():
            is_used = not any(fnmatch(name, pattern) for pattern in left_out)
            if is_used and not _has_checksum(prefix / name, sha256):
                return prefix / name
    # A directory with other content is not one of ours, and must not be replaced.
    return None if any(prefix.iterdir()) else prefix


def _has_checksum(path: Path, sha256: str | None) -> bool:
    if sha256 is None or path.is_symlink():
        return os.path.lexists(path)
    try:
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest() == sha256
    except OSError:
        return False


def _run(download: Coroutine[None, None, None]) -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        asyncio.run(download)  # in this thread, so that Ctrl-C cancels it
    else:  # an agent looks for its binaries from inside its event loop
        with ThreadPoolExecutor(1) as thread:
            thread.submit(asyncio.run, download).result()


async def _download(specs: Sequence[str], scratch: Path, prefix: Path, console: Console) -> None:
    client = rattler.Client.default_client(timeout=_REQUEST_TIMEOUT_S)
    channel = rattler.Channel(configured_channel())
    records = [each.record(channel) for each in conda_lock.required(specs, prefix)]
    async with asyncio.timeout(_TIMEOUT_S):
        if not records:
            console.print(f"  not locked for {rattler.Subdir.current()}: using the newest packages")
            records = await rattler.solve(
                [channel],
                specs,
                gateway=rattler.Gateway(cache_dir=scratch / "index", client=client),
                virtual_packages=rattler.VirtualPackage.detect(),
            )
        _check_local_packages(records)
        with Progress(" ", BarColumn(), DownloadColumn(), console=console) as progress:
            task = progress.add_task("", total=sum(record.size or 0 for record in records))
            await rattler.install(
                records,
                target_prefix=scratch / "prefix",
                alternative_target_prefix=prefix,  # the path that is written into the files
                cache_dir=scratch / "packages",
                client=client,
                reporter=_ByteCounter(progress, task),  # type: ignore[abstract]
            )


def _check_local_packages(records: Sequence[rattler.RepoDataRecord]) -> None:
    """Verify the hashes of packages from a mirror that is a directory; rattler checks only
    downloads.
    """
    for record in records:
        url, sha256 = urlsplit(record.url), record.sha256.hex() if record.sha256 else None
        if url.scheme == "file" and not _has_checksum(Path(unquote(url.path)).resolve(), sha256):
            raise CorruptData(f"{record.url} is missing, or its SHA-256 is not {sha256}")


def _publish(staged: Path, prefix: Path, unused: Sequence[str]) -> None:
    for path in [path for pattern in (*_UNUSED, *unused) for path in staged.glob(pattern)]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    for record in staged.glob("conda-meta/*.json"):  # all can read them, and images include them
        fields = json.loads(record.read_bytes())
        urls = {name: without_credentials(fields.get(name) or "") for name in ("url", "channel")}
        record.write_text(json.dumps(fields | urls))
    for path in (staged, *staged.rglob("*")):  # the servers' account runs them, whatever the umask
        if not path.is_symlink():
            path.chmod(0o755 if path.stat().st_mode & stat.S_IXUSR else 0o644)
    os.sync()  # after a power loss, `prefix` must not exist with empty files
    if prefix.exists():
        prefix.rename(staged.with_name("damaged"))
    staged.rename(prefix)
    cached_files.mark_checked(prefix)


class _ByteCounter(rattler.InstallerReporter):
    """Sums rattler's concurrent downloads into one progress bar."""

    def __init__(self, progress: Progress, task: TaskID) -> None:
        self._bar, self._task = progress, task
        self._received: dict[int, int] = {}

    def on_populate_cache_start(self, operation: int, package_name: str) -> int:  # noqa: ARG002
        return operation

    def on_download_start(self, cache_entry: int) -> int:
        return cache_entry

    def on_download_progress(self, download_idx: int, progress: int, total: int | None) -> None:  # noqa: ARG002
        self._received[download_idx] = progress
        self._bar.update(self._task, completed=sum(self._received.values()))
