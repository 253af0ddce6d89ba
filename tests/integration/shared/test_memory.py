"""Goal: large messages are not allocated from the kernel anew each time; an idle process returns
freed memory; forks keep sharing objects; cgroups' limits count.

Method: a process of its own allocates and frees as a message of pages does, and counts its page
faults. Files as the kernel shows them in containers stand for /proc and /sys.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from boreal.system.memory import memory_limit_bytes
from compute_node.engines.postgres.server.sizing import shared_buffers_mib
from tests.support.waiting import TIMEOUT_S

_MIB = 1024 * 1024
_MESSAGES = 200
_PROGRAM = f"""
import resource, sys
from boreal.system.memory import keep_freed

def faults():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

def message():
    pages = [bytes([n]) * 8192 for n in range(64)]
    return len(bytes(bytearray(b"".join(pages))))

if sys.argv[1] == "kept":
    keep_freed()
for _ in range(20):
    message()
before = faults()
for _ in range({_MESSAGES}):
    message()
print(faults() - before)
"""


_IDLE = """
import psutil, time
from boreal.system import memory

memory.IDLE_S = 0.1
memory.keep_freed()
process = psutil.Process()
held = [b"x" * 8192 for _ in range(2048)]
before = process.memory_info().rss
del held
while (returned := before - process.memory_info().rss) < 2**23:
    time.sleep(0.3)
print(returned)
"""
_FORK = """
import os, resource, sys
from boreal.system.memory import freeze_objects

shared = [[str(number)] for number in range(100_000)]
if sys.argv[1] == "frozen":
    freeze_objects()
if not os.fork():
    lengths = sum(len(text) for each in shared for text in each)
    print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt, flush=True)
    os._exit(0)
os.wait()
"""


def _output(program: str, *arguments: str) -> int:
    command = [sys.executable, "-c", program, *arguments]
    return int(subprocess.check_output(command, timeout=TIMEOUT_S))


def test_freed_memory_is_used_again_without_the_kernel() -> None:
    assert _output(_PROGRAM, "kept") < _MESSAGES
    assert _output(_PROGRAM, "given back") > 10 * _MESSAGES


def test_an_idle_process_returns_its_freed_memory() -> None:
    assert _output(_IDLE) >= 8 * _MIB


def test_a_fork_reads_frozen_objects_without_copying_their_pages() -> None:
    assert _output(_FORK, "frozen") < _output(_FORK, "mortal") / 4


@pytest.mark.parametrize(
    ("group", "root", "kind", "files"),
    [
        ("0::/", "/", "cgroup2", {"memory.max": 512 * _MIB}),
        ("0::/pod/a", "/", "cgroup2", {"pod/a/memory.max": "max", "pod/memory.max": 512 * _MIB}),
        ("4:memory:/docker/a", "/docker/a", "cgroup", {"memory.limit_in_bytes": 512 * _MIB}),
        (
            "4:cpu,memory:/a",
            "/",
            "cgroup",
            {"memory.limit_in_bytes": 2**63 - 4096, "a/memory.limit_in_bytes": 512 * _MIB},
        ),
    ],
)
def test_a_cgroups_limit_counts(
    tmp_path: Path, group: str, root: str, kind: str, files: dict[str, object]
) -> None:
    machine = memory_limit_bytes(tmp_path)
    (tmp_path / "cgroup").write_text(f"1:pids:/other\n{group}\n")
    mount = f"40 36 0:36 {root} {tmp_path}/sys rw shared:1 - {kind} cgroup rw\n"
    (tmp_path / "mountinfo").write_text(mount)
    assert memory_limit_bytes(tmp_path) == machine
    for name, limit in files.items():
        (tmp_path / "sys" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "sys" / name).write_text(f"{limit}\n")
    assert memory_limit_bytes(tmp_path) == 512 * _MIB


def test_shared_buffers_leave_room_in_a_small_container() -> None:
    assert [shared_buffers_mib(mib * _MIB) for mib in (256, 1024, 16_384)] == [64, 128, 1024]
