"""The shim's part in logical decoding and slot persistence.

Goal: decoding reads only durable WAL, missing segments are requested, and a slot is saved only once
the agent has it. Method: `shim_driver`, flushed up to 2/03000100. A blocked read is detected by
terminating the session.
"""

from __future__ import annotations

import errno
import struct

import pytest

from compute_node.engines.postgres.shim.protocol import Operation, Outcome, ShimRequest, answer
from tests.support.compute_node.shim_driver import Driver, agent

FLUSHED = 0x2_0300_0100
SEGMENT = "pg_wal/000000050000000200000003"
DECODE = f"""
ctypes.c_bool.in_dll(libc, "in_recovery").value = False
for name in ("ProcDiePending", "InterruptHoldoffCount"):
    ctypes.c_int.in_dll(libc, name).value = 1
fd = opened("{SEGMENT}", os.O_RDONLY)
result = [pread(fd, 8, 8), pread(fd, 8192, 0) == {errno.ECANCELED}]
"""


@pytest.fixture(name="log")
def _log(driver: Driver) -> Driver:
    (driver.data / "pg_wal").mkdir()
    (driver.data / SEGMENT).write_bytes(bytes(range(256)) * 64)
    return driver


def durable(driver: Driver, lsn: int) -> None:
    """What the agent says: no lease is needed, no writer makes way."""
    (driver.data / "pages.lease").write_bytes(struct.pack("=QQQQ", 0, 0, lsn, 0))


@pytest.mark.parametrize(("short_of", "held"), [(0, False), (1, True)])
async def test_decoding_reads_only_durable_wal(log: Driver, short_of: int, held: bool) -> None:
    durable(log, FLUSHED - short_of)
    async with agent(log.socket_path):
        assert await log.run(DECODE) == [bytes(range(8, 16)).hex(), held]


async def test_the_shipping_walsender_reads_all_wal(log: Driver) -> None:
    durable(log, 0)
    ships = 'ctypes.c_bool.in_dll(libc, "am_walsender").value = True\n'
    async with agent(log.socket_path):
        assert await log.run(ships + DECODE) == [bytes(range(8, 16)).hex(), False]


WRITE_AHEAD = f"""
import struct, time
become_writer()
ctypes.c_uint64.in_dll(libc, "XactLastRecEnd").value = {FLUSHED}
lease, fd = os.open("pages.lease", os.O_RDWR), opened("base/5/16384")
if not (backend := os.fork()):
    libc.pwrite(fd, bytes(8192), 8192, 0)
    os._exit(os.pread(lease, 8, 16) == struct.pack("=Q", {FLUSHED}))
while open(f"/proc/{{backend}}/stat").read().rpartition(")")[2].split()[0] not in "SZ":
    time.sleep(0.001)
os.pwrite(lease, struct.pack("=Q", {FLUSHED}), 16)
result = bool(os.waitpid(backend, 0)[1])
"""
"""Whether a backend's page write ended only once its WAL was durable."""


async def test_a_transaction_far_ahead_of_the_durable_wal_waits(driver: Driver) -> None:
    durable(driver, FLUSHED - 65 * 2**20)
    driver.relation("base/5/16384", 1)
    async with agent(driver.socket_path):
        assert await driver.run(WRITE_AHEAD)


async def test_a_segment_that_is_not_here_is_requested(log: Driver) -> None:
    durable(log, FLUSHED)
    path = log.data / SEGMENT
    kept = path.rename(path.with_suffix(".elsewhere"))

    async def bring(request: ShimRequest) -> bytes:
        kept.rename(path)
        return answer(Outcome.DONE)

    async with agent(log.socket_path, bring) as requests:
        assert (await log.run(DECODE))[1] is False
    (request,) = requests
    assert request.operation is Operation.FETCH_WAL
    assert (request.key.relation.relation, request.key.block) == (5, 0x203)


@pytest.mark.parametrize(("outcome", "result"), [(Outcome.DONE, 0), (Outcome.FAILED, -1)])
async def test_a_slot_is_saved_once_the_agent_has_it(
    driver: Driver, outcome: Outcome, result: int
) -> None:
    slot = driver.data / "pg_replslot" / "s"
    slot.mkdir(parents=True)
    (slot / "state.tmp").write_bytes(b"new")
    seen = []

    async def store(_request: ShimRequest) -> bytes:
        seen.append((slot / "state").read_bytes())
        return answer(outcome)

    async with agent(driver.socket_path, store) as requests:
        rename = 'libc.rename(b"pg_replslot/s/state.tmp", b"pg_replslot/s/state")'
        assert await driver.run(f"result = {rename}") == result
    assert seen == [b"new"]
    assert [request.operation for request in requests] == [Operation.SLOTS_CHANGED]


async def test_a_slot_is_dropped_whatever_the_agent_says(driver: Driver) -> None:
    (driver.data / "pg_replslot" / "s").mkdir(parents=True)

    async def refuse(_request: ShimRequest) -> bytes:
        return answer(Outcome.FAILED)

    async with agent(driver.socket_path, refuse):
        drop = 'libc.rename(b"pg_replslot/s", b"pg_replslot/s.tmp")'
        assert await driver.run(f"result = {drop}") == 0
