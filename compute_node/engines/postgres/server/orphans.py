"""Kills PostgreSQL processes left over from a previous incarnation."""

from __future__ import annotations

import ctypes
from pathlib import Path

from compute_node.server_process import kill_processes_in

_IPC_RMID = 0


async def kill_orphans(pgdata: Path) -> None:
    """Kill every PostgreSQL process that runs in `pgdata`, and free its shared memory.

    On return, no previous incarnation can write or answer a client. Killing the postmaster is not
    enough: its backends run on until their next wait. Raises ProcessFailed if one survives.
    """
    # They never leave that directory (ChangeToDataDir, utils/init/miscinit.c).
    await kill_processes_in(pgdata, "postgres")
    _remove_shared_memory(pgdata)


def _remove_shared_memory(pgdata: Path) -> None:
    """Remove the System V segment of a killed postmaster.

    PostgreSQL would find it by the data directory's inode, which here changes at every start. The
    columns of /proc/sysvipc/shm are: key shmid perms size cpid lpid nattch ... (proc(5)).
    """
    try:
        postmaster = (pgdata / "postmaster.pid").read_text(errors="replace").split(maxsplit=1)[0]
    except FileNotFoundError, IndexError:
        return
    for line in Path("/proc/sysvipc/shm").read_text().splitlines()[1:]:
        words = line.split()
        identifier, creator, attached = words[1], words[4], words[6]
        if creator == postmaster and attached == "0":
            ctypes.CDLL(None, use_errno=True).shmctl(int(identifier), _IPC_RMID, None)
