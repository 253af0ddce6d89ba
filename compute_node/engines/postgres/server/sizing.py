"""The defaults that follow an instance's size. Most of them change only at a start."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Final

from boreal.engines import formulas
from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.postgres.defaults import defaults_of
from boreal.engines.postgres.settings import CONNECTION_LIMIT, LEAST
from boreal.errors import BadUsage
from boreal.model.capacity import STEP_ACU, CapacityRange, size_of
from boreal.model.instance_size import Size, read_size, size_or_machine
from boreal.system.memory import memory_limit_bytes
from compute_node.config import ComputeConfig
from compute_node.scaling.resources import cache_share_bytes

_MIB: Final = 1024 * 1024
_MIN_BUFFERS_MIB, _MAX_BUFFERS_MIB = 128, 8192
_SMALLEST_CLASS_MIB: Final = 1024
"""The least instance memory for which the formulas of default settings are evaluated.

With less, PostgreSQL may reject their values.
"""
_CONNECTIONS: Final = "max_connections"
_MAX_CONNECTIONS_AT_LEAST_CAPACITY: Final = 2000
_PER_CONNECTION: Final = ("max_locks_per_transaction", "max_pred_locks_per_transaction")
_NUMBER: Final = re.compile(r"[0-9]{1,10}")
_MAX_LOCKS: Final = 5000 * 128
"""The most lock table entries that the default max_connections may lead to.

A lock table has an entry for each connection and lock, and is never returned to the kernel.
"""
_BYTES: Final = re.compile(r"([0-9]{1,10})\s*(B|kB|MB|)")
_UNIT_BYTES: Final = {"": 1, "B": 1, "kB": 1024, "MB": _MIB}
_MAX_QUERY_TEXT_BYTES: Final = 256 * _MIB
"""The most memory for query texts that the default max_connections may lead to.

At its start, PostgreSQL fills a buffer of track_activity_query_size for each connection.
"""


def shared_buffers_mib(memory_bytes: int) -> int:
    """The default shared_buffers: 1/16 of the memory, from 128 MiB to 8 GiB, at most 1/4.

    It is small because instances may share the machine, and the kernel caches the files too.
    """
    memory_mib = memory_bytes // _MIB
    return min(max(memory_mib // 16, _MIN_BUFFERS_MIB), _MAX_BUFFERS_MIB, memory_mib // 4)


def provisioned_buffers_mib(config: ComputeConfig) -> int:
    """The default shared_buffers of an instance that is not serverless."""
    buffers_mib, size = shared_buffers_mib(memory_limit_bytes()), own_size(config)
    return min(buffers_mib, size.buffers_mib) if size else buffers_mib


def sized_defaults(
    config: ComputeConfig, major: Major, capacity: CapacityRange | None, chosen: Mapping[str, str]
) -> dict[str, str]:
    """Return the default settings that depend on the instance's class or serverless capacity.

    An instance without either has the size of its machine.
    """
    size = size_of(capacity.max_acu) if capacity else own_size(config)
    values = _evaluated(major, size or size_or_machine(config.data_dir))
    if capacity:
        values |= serverless_defaults(capacity, chosen)
    else:
        values[_CONNECTIONS] = str(_provisioned_connections(int(values[_CONNECTIONS]), chosen))
    values[CONNECTION_LIMIT] = values[_CONNECTIONS]
    return values


def serverless_defaults(
    capacity: CapacityRange, chosen: Mapping[str, str] = MappingProxyType({})
) -> dict[str, str]:
    """The defaults that follow a serverless instance's maximum.

    Each buffer's descriptor takes memory and time at the start, used or not. So shared_buffers is
    at most twice the default of an instance without a size. max_connections is Aurora's, unless
    the lock tables that the user has `chosen` would become too large.
    """
    memory_bytes = memory_limit_bytes()
    buffers_mib = min(
        cache_share_bytes(capacity.max_acu) // _MIB,
        2 * shared_buffers_mib(memory_bytes),
        memory_bytes // _MIB // 4,
    )
    by_formula = _evaluated(ORIGINAL, size_of(capacity.max_acu))[_CONNECTIONS]
    connections = min(int(by_formula), _connections_for_locks(chosen))
    if capacity.min_acu <= STEP_ACU:
        connections = min(connections, _MAX_CONNECTIONS_AT_LEAST_CAPACITY)
    return {
        "shared_buffers": f"{buffers_mib}MB",
        _CONNECTIONS: str(connections),
        "huge_pages": "off",  # they could not be released one buffer at a time
    }


def own_size(config: ComputeConfig) -> Size | None:
    """The instance's class, or its serverless maximum; None if it has no valid size."""
    with suppress(BadUsage):  # `Capacity` logs an invalid size file
        return read_size(config.data_dir)
    return None


def _evaluated(major: Major, size: Size) -> dict[str, str]:
    memory_bytes = max(size.memory_mib, _SMALLEST_CLASS_MIB) * _MIB
    cpus = max(round(size.cpus), 1)
    return {
        name: str(formulas.evaluate(value, memory_bytes=memory_bytes, cpus=cpus))
        for name, value in defaults_of(major, {}).items()
        if formulas.is_formula(value)
    }


def _provisioned_connections(by_formula: int, chosen: Mapping[str, str]) -> int:
    """Return the default max_connections: `by_formula`, lowered so that shared memory fits the
    machine.

    An instance class may be larger than the machine. A connection takes about 50 kB of shared
    memory, used or not, so one connection for each MiB takes a twentieth of the memory.
    """
    limits = [by_formula, memory_limit_bytes() // _MIB, _connections_for_locks(chosen)]
    if found := _BYTES.fullmatch(chosen.get("track_activity_query_size", "")):
        limits.append(_MAX_QUERY_TEXT_BYTES // max(int(found[1]) * _UNIT_BYTES[found[2]], 1))
    return max(min(limits), LEAST[_CONNECTIONS])


def _connections_for_locks(chosen: Mapping[str, str]) -> int:
    locks = [
        int(text) for name in _PER_CONNECTION if _NUMBER.fullmatch(text := chosen.get(name, ""))
    ]
    return max(_MAX_LOCKS // max([1, *locks]), LEAST[_CONNECTIONS])
