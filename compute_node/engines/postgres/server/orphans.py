"""Kills PostgreSQL processes left over from a previous incarnation."""

from __future__ import annotations

import asyncio
import ctypes
import time
from contextlib import suppress
from pathlib import Path

import psutil

from boreal.errors import ProcessFailed
from boreal.observability import logs

_GONE_WITHIN_S = 10.0
_POLL_S = 0.01
_IPC_RMID = 0
_NAME = "postgres"
_DELETED = " (deleted)"
"""The suffix of a /proc link whose target was removed (proc(5))."""

_log = logs.Log()


async def kill_orphans(pgdata: Path) -> None:
    """Kill every PostgreSQL process that runs in `pgdata`, and free its shared memory.

    On return, no previous incarnation can write or answer a client. Killing the postmaster is not
    enough: its backends run on until their next wait. Raises ProcessFailed if one survives.
    """
    deadline = time.monotonic() + _GONE_WITHIN_S
    while orphans := await asyncio.to_thread(_running_in, pgdata):
        if time.monotonic() > deadline:
            raise ProcessFailed(f"orphaned PostgreSQL processes in {pgdata} do not exit")
        _log.info("killing orphaned PostgreSQL processes", pids=[each.pid for each in orphans])
        for process in orphans:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        # Poll instead of waiting for each: a zombie that is not reaped would never disappear.
        await asyncio.sleep(_POLL_S)
    _remove_shared_memory(pgdata)


def _running_in(pgdata: Path) -> list[psutil.Process]:
    """The live PostgreSQL processes whose working directory is `pgdata`.

    They never leave it (ChangeToDataDir, utils/init/miscinit.c).
    """
    found = []
    home = str(pgdata.resolve())
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            where = str((entry / "cwd").readlink()).removesuffix(_DELETED)
            if where != home or (entry / "exe").readlink().name.removesuffix(_DELETED) != _NAME:
                continue
            process = psutil.Process(int(entry.name))
        except (OSError, psutil.NoSuchProcess):  # it has exited, or belongs to another user
            continue
        found.append(process)
    return found


def _remove_shared_memory(pgdata: Path) -> None:
    """Remove the System V segment of a killed postmaster.

    PostgreSQL would find it by the data directory's inode, which here changes at every start. The
    columns of /proc/sysvipc/shm are: key shmid perms size cpid lpid nattch ... (proc(5)).
    """
    try:
        postmaster = (pgdata / "postmaster.pid").read_text().split(maxsplit=1)[0]
    except (FileNotFoundError, IndexError):
        return
    for line in Path("/proc/sysvipc/shm").read_text().splitlines()[1:]:
        words = line.split()
        identifier, creator, attached = words[1], words[4], words[6]
        if creator == postmaster and attached == "0":
            ctypes.CDLL(None, use_errno=True).shmctl(int(identifier), _IPC_RMID, None)
