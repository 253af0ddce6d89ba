"""Puts the simulator below Boreal's code. Import it before any module of Boreal's.

The seams are where the code meets the standard library and gRPC, so a real fleet pays nothing for
them. Sizes are scaled down, so that a run of a few megabytes deletes WAL and evicts nodes. Timeouts
keep their real values.
"""

import asyncio
import mmap
import os
import random
import shutil
import time
from importlib import import_module
from types import SimpleNamespace

from grpc import aio

from tests.simulation import disk, rpc

_UNIX_S = 1_800_000_000
_SCALED = (  # in the order of their imports
    ("boreal.types", "WAL_SEGMENT_BYTES", 128 << 10),
    ("boreal.rpc.frames", "MAX_APPEND_BYTES", 32 << 10),
    ("boreal.model.eviction", "MIN_DEFAULT_BYTES", 256 << 10),
    ("storage_node.log.retention", "THINNED_BYTES", 256 << 10),
    ("storage_node.log.compressed_file", "_READ_BYTES", 32 << 10),
    ("storage_node.log.segment_file", "ZEROS_AHEAD_BYTES", 16 << 10),
    ("storage_node.log.service", "LOG_CHUNK_BYTES", 32 << 10),
)

_running_loop = asyncio.events._get_running_loop


def _simulated(owner, name):
    """Replace a function by the decorated one while a simulation runs. That gets the loop first,
    and then the real function.
    """
    real = getattr(owner, name)

    def install(function):
        def either(*arguments):
            loop = _running_loop()
            return function(loop, real, *arguments) if loop else real(*arguments)

        setattr(owner, name, either)
        return function

    return install


_simulated(time, "monotonic")(lambda loop, _: loop.now + 1000)
_simulated(time, "time")(lambda loop, _: loop.now + _UNIX_S)
_simulated(time, "time_ns")(lambda loop, _: int((loop.now + _UNIX_S) * 1e9))
_simulated(time, "process_time")(lambda _loop, _: 0.0)
_simulated(os, "getpid")(lambda loop, _: loop.process.pid)
_simulated(os, "urandom")(lambda loop, _, size: loop.random.randbytes(size))
_simulated(random, "_urandom")(lambda loop, _, size: loop.random.randbytes(size))
_simulated(os, "posix_fallocate")(lambda _loop, _, file, at, size: os.ftruncate(file, at + size))


@_simulated(os, "fsync")
@_simulated(os, "fdatasync")
def _sync(loop, _, descriptor):
    if loop.process.disk and loop.process.is_alive:
        loop.process.disk.sync(descriptor)


@_simulated(os, "pwrite")
def _write(loop, real, descriptor, data, offset):
    loop.process.disk.before_write(descriptor, offset, len(data))
    return real(descriptor, data, offset)


@_simulated(shutil, "disk_usage")
def _usage(loop, _, _path):
    free = loop.process.disk.free_bytes if loop.process.disk else disk.TOTAL_BYTES
    return SimpleNamespace(total=disk.TOTAL_BYTES, used=disk.TOTAL_BYTES - free, free=free)


class _Mapping(mmap.mmap):
    def __init__(self, descriptor, *_, **__):
        self._descriptor = os.dup(descriptor) if descriptor >= 0 else None

    def flush(self):
        os.fsync(self._descriptor)

    def close(self):
        super().close()
        if self._descriptor is not None:
            os.close(self._descriptor)


mmap.mmap = _Mapping
aio.insecure_channel, aio.server = rpc.Channel, rpc.Server

for module, constant, value in _SCALED:
    assert hasattr(import_module(module), constant), constant
    setattr(import_module(module), constant, value)

# The machine's load must not stretch a timeout.
import_module("boreal.concurrency.load_aware_timeout")._PRESSURE = ()
# The C fast path declines every append, and so its thread never starts.
import_module("storage_node.log.segment").fast_append = lambda: lambda *_: None
