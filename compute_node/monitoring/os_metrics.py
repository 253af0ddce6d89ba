"""The samples of Enhanced Monitoring, in the shape of AWS's events in RDSOSMetrics.

CPU, total and free memory and the process list are the instance's. Linux tells the rest only for
the machine; docs/internals/monitoring.md has the table. What cannot be read is left out. Sizes are
in KiB.
"""

from __future__ import annotations

import heapq
import math
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from compute_node.server_process import read_proc
from compute_node.usage import Process, Usage, UsageMeter

SHORTEST_S: Final = 0.5
"""The shortest interval of a sample. Rates over less time would be noise."""
_LISTED_PROCESSES: Final = 10
_LISTED_INTERFACES: Final = 8
_SECTOR_KIB: Final = 0.5
_MACHINE_CPU: Final = {"nice": 1, "wait": 4, "irq": 5, "steal": 7, "guest": 8}
"""The column of each CPU state in the first line of /proc/stat. The first eight sum to the
total.
"""
_MACHINE_MEMORY: Final = {
    "active": b"Active:",
    "inactive": b"Inactive:",
    "buffers": b"Buffers:",
    "cached": b"Cached:",
    "dirty": b"Dirty:",
    "writeback": b"Writeback:",
    "mapped": b"Mapped:",
    "slab": b"Slab:",
    "pageTables": b"PageTables:",
    "hugePagesTotal": b"HugePages_Total:",
    "hugePagesFree": b"HugePages_Free:",
    "hugePagesRsvd": b"HugePages_Rsvd:",
    "hugePagesSurp": b"HugePages_Surp:",
    "hugePagesSize": b"Hugepagesize:",
}
_SWAP: Final = {"total": b"SwapTotal:", "free": b"SwapFree:", "cached": b"SwapCached:"}

Document = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """A snapshot of the cumulative CPU, network and disk counters."""

    at: float
    """The time of the snapshot, on the monotonic clock."""
    usage: Usage
    machine_cpu: Sequence[int]
    network: Mapping[str, tuple[int, int]]
    """The bytes received and sent, by network interface."""
    disk: Sequence[int]
    """The block device's counters, as in the kernel's block/stat.rst; empty if there is no
    device.
    """


def _process_start_s() -> float:
    """When this process started, in seconds since the boot: `starttime` of proc_pid_stat(5).

    It is read from the main thread's file, because QEMU's emulation alters /proc/self/stat.
    """
    fields = read_proc(f"self/task/{os.getpid()}/stat").rpartition(b")")[2].split()
    return int(fields[19]) / os.sysconf("SC_CLK_TCK")


class Reader:
    """Reads the OS metrics of the instance in `directory`. All its methods block."""

    def __init__(self, meter: UsageMeter, directory: Path) -> None:
        self._meter = meter
        self._directory = directory.resolve()
        parents = (self._directory, *self._directory.parents)
        self._mount_point = next(each for each in parents if each.is_mount())
        device = directory.stat().st_dev
        self._device = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve()
        self._started_at = _process_start_s()

    def read(self) -> Counters:
        """Take a snapshot of the CPU, network and disk counters."""
        return self._read(read_proc("stat"))

    def _read(self, stat: bytes) -> Counters:
        rows = (line.replace(b":", b" ").split() for line in read_proc("net/dev").splitlines()[2:])
        disk = []
        with suppress(OSError):
            disk = [int(each) for each in (self._device / "stat").read_bytes().split()]
        return Counters(
            at=time.monotonic(),
            usage=self._meter.read(),
            machine_cpu=[int(each) for each in stat.partition(b"\n")[0].split()[1:]],
            network={os.fsdecode(row[0]): (int(row[1]), int(row[9])) for row in rows},
            disk=disk,
        )

    def sample(self, before: Counters) -> tuple[Counters, Document]:
        """Take a snapshot, and return it with the Enhanced Monitoring document for the time since
        `before`.
        """
        stat, meminfo = read_proc("stat"), read_proc("meminfo")
        now = self._read(stat)
        *load, threads, _ = read_proc("loadavg").split()
        usage, limit_bytes = now.usage, now.usage.memory_limit_bytes
        uptime_s = time.clock_gettime(time.CLOCK_BOOTTIME) - self._started_at
        return now, {
            "uptime": str(timedelta(seconds=int(uptime_s))),
            "numVCPUs": math.ceil(usage.cpus),
            "cpuUtilization": cpu_utilization(before, now),
            "loadAverageMinute": dict(
                zip(("one", "five", "fifteen"), map(float, load), strict=True)
            ),
            "memory": {
                "total": limit_bytes >> 10,
                "free": max(0, limit_bytes - usage.memory_bytes) >> 10,
                **_numbers(meminfo, _MACHINE_MEMORY),
            },
            "tasks": _tasks(stat, int(threads.partition(b"/")[2])),
            "swap": _numbers(meminfo, _SWAP),
            "network": network(before, now),
            "diskIO": [{"device": self._device.name, **disk_io(before, now)}]
            if before.disk and now.disk
            else [],
            "fileSys": [self._file_system()],
            "processList": _process_list(before, now),
        }

    def _file_system(self) -> Document:
        found = os.statvfs(self._directory)
        used, used_files = found.f_blocks - found.f_bfree, found.f_files - found.f_ffree
        return {
            "name": "rdsfilesys",
            "mountPoint": str(self._mount_point),
            "total": found.f_blocks * found.f_frsize >> 10,
            "used": used * found.f_frsize >> 10,
            "usedPercent": _percent(used, found.f_blocks),
            "maxFiles": found.f_files,
            "usedFiles": used_files,
            "usedFilePercent": _percent(used_files, found.f_files),
        }


def _percent(part: float, whole: float) -> float:
    return round(min(max(100 * part / whole, 0.0), 100.0), 2) if whole else 0.0


def _numbers(text: bytes, labels: Mapping[str, bytes]) -> dict[str, int]:
    """The number after each label in a file of /proc."""
    rows = {row[0]: row[1] for line in text.splitlines() if len(row := line.split(None, 2)) > 1}
    return {name: int(rows[label]) for name, label in labels.items() if label in rows}


def _tasks(stat: bytes, total: int) -> Document:
    found = _numbers(stat, {"running": b"procs_running", "blocked": b"procs_blocked"})
    return {**found, "sleeping": max(0, total - sum(found.values())), "total": total}


def cpu_utilization(before: Counters, now: Counters) -> Document:
    """Return the CPU utilization between two snapshots, in percent of the instance's CPUs.

    The states in `_MACHINE_CPU` are in percent of the whole machine's.
    """
    available_s = (now.at - before.at) * now.usage.cpus
    total = _percent(now.usage.cpu_s - before.usage.cpu_s, available_s)
    user = min(total, _percent(now.usage.user_s - before.usage.user_s, available_s))
    ticks = _differences(before.machine_cpu, now.machine_cpu)
    return {
        "total": total,
        "user": user,
        "system": round(total - user, 2),
        "idle": round(100 - total, 2),
        **{name: _percent(ticks[at], sum(ticks[:8])) for name, at in _MACHINE_CPU.items()},
    }


def _differences(before: Sequence[int], now: Sequence[int]) -> list[int]:
    return [max(0, new - old) for old, new in zip(before, now, strict=True)]


def network(before: Counters, now: Counters) -> list[Document]:
    """Bytes per second of the busiest interfaces."""
    seconds = now.at - before.at
    moved = {
        name: _differences(before.network[name], counts)
        for name, counts in now.network.items()
        if name in before.network and any(counts)
    }
    return [
        {"interface": name, "rx": round(rx / seconds, 2), "tx": round(tx / seconds, 2)}
        for name, (rx, tx) in heapq.nlargest(_LISTED_INTERFACES, moved.items(), lambda x: sum(x[1]))
    ]


def disk_io(before: Counters, now: Counters) -> Document:
    """Return iostat's disk figures between two snapshots, under AWS's names."""
    seconds, changes = now.at - before.at, _differences(before.disk, now.disk)
    reads, _, read_sectors, read_ms, writes, _, write_sectors, write_ms = changes[:8]
    busy_ms, queued_ms = changes[9:11]
    rates = {
        "readIOsPS": reads,
        "writeIOsPS": writes,
        "tps": reads + writes,
        "readKbPS": read_sectors * _SECTOR_KIB,
        "writeKbPS": write_sectors * _SECTOR_KIB,
        "avgQueueLen": queued_ms / 1000,
    }
    return {
        **{name: round(count / seconds, 2) for name, count in rates.items()},
        "await": round((read_ms + write_ms) / (reads + writes), 2) if reads + writes else 0.0,
        "util": _percent(busy_ms / 1000, seconds),
    }


def _process_list(before: Counters, now: Counters) -> list[Document]:
    """Return the process list: the server's busiest processes, and the agent as "RDS processes"."""
    usage, earlier_s = now.usage, {each.pid: each.cpu_s for each in before.usage.processes}
    agent, *others = usage.processes

    def used_s(process: Process) -> float:
        return process.cpu_s - earlier_s.get(process.pid, 0.0)

    def entry(process: Process, name: str, parent: int) -> Document:
        return {
            "name": name,
            "id": process.pid,
            "tgid": process.pid,
            "parentID": parent,
            "cpuUsedPc": _percent(used_s(process), (now.at - before.at) * usage.cpus),
            "memoryUsedPc": _percent(process.memory.resident, usage.memory_limit_bytes),
            "rss": process.memory.resident >> 10,
            "vss": process.memory.virtual >> 10,
        }

    listed = []
    for each in heapq.nlargest(_LISTED_PROCESSES, others, lambda x: (used_s(x), x.memory.resident)):
        with suppress(OSError):  # it has exited
            parent = agent if each is others[0] else others[0]
            if title := _title(each.pid):  # one that is exiting has none
                listed.append(entry(each, title, parent.pid))
    return [*listed, entry(agent, "RDS processes", os.getppid())]


def _title(pid: int) -> str:
    """The program's name, or the title that a PostgreSQL process has given itself."""
    title = read_proc(f"{pid}/cmdline").partition(b"\0")[0].decode(errors="replace").rstrip()
    return title.rpartition("/")[2] if title.startswith("/") else title
