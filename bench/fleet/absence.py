"""One storage node is dead under load: the others' disks, and its return."""

from __future__ import annotations

import time
from concurrent.futures import wait
from typing import Any

from bench.alternating import Workload
from bench.fleet.nodes import MB, disk_mb, wait_for
from bench.harness import log
from boreal.local.processes import LocalProcesses

_ABSENT = "sn-6"
_SAMPLE_S = 15.0
_PARTS = 6


def absent_node(workload: Workload) -> dict[str, Any]:
    """Run the load without one node; then start it, and verify all copies."""
    boreal = workload.boreal
    LocalProcesses(boreal.directory).stop(_ABSENT)
    began, first_vdl, running = time.monotonic(), boreal.shipped_bytes() or 0, workload.start()
    samples = []
    while not wait([running], _SAMPLE_S).done:
        sample = {
            "at_s": time.monotonic() - began,
            "largest_mb": max(disk_mb(boreal).values()),
            "wal_mb": ((boreal.shipped_bytes() or 0) - first_vdl) / 5 / MB,
        }
        log(f"{sample['wal_mb']:,.0f} MB of WAL, {sample['largest_mb']:,.0f} MB on a node")
        samples.append(sample)
    running.result()
    began = time.monotonic()
    boreal.command("up")
    wait_for(
        lambda: all(link["state"] == "streaming" for link in boreal.writer()["links"]),
        f"{_ABSENT} to rebuild its copy",
    )
    rebuilt_s = time.monotonic() - began
    boreal.command("verify")
    step = -(-len(samples) // _PARTS)
    peaks = [
        max(each["largest_mb"] for each in samples[first : first + step])
        for first in range(0, len(samples), step)
    ]
    return {
        "samples": samples,
        "rebuilt_s": rebuilt_s,
        "summary": f"{samples[-1]['wal_mb']:,.0f} MB of WAL in {samples[-1]['at_s'] / 60:.0f} min. "
        f"The fullest node's peak in each sixth: {', '.join(f'{each:,.0f}' for each in peaks)} MB. "
        f"{_ABSENT} counted again after {rebuilt_s:.0f} s; verify clean",
    }
