"""Carries out the faults and operations of a scenario on a simulated fleet."""

import asyncio
from contextlib import contextmanager
from dataclasses import replace

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc, fleet_pb2, fleet_pb2_grpc
from tests.simulation.instance import CONTROL, LOG_START
from tests.simulation.scenario import WRITER, Kind

_BULK_RECORDS, _BULK_RECORD_BYTES = 30, 24 << 10

_log = logs.Log()


class Faults:
    """Applies faults, and knows which machines have none."""

    def __init__(self, fleet):
        self._fleet, self._loop, self._network = fleet, fleet.loop, fleet.network
        self._faulty = []
        self.drained = set()
        """The nodes that the control plane has agreed to replace."""
        self._ended_at = dict.fromkeys(fleet.machines, 0.0)

    def is_healthy(self, name, for_s):
        """Whether a machine has had no fault for so long."""
        return name not in self._faulty and self._loop.now - self._ended_at[name] >= for_s

    async def apply(self, fault):
        """Begin a fault, and return once it has ended."""
        writers = self._fleet.writers()
        writer = writers[-1].process.machine if writers else "db-1"
        names, peers = (
            tuple(writer if each == WRITER else each for each in group)
            for group in (fault.machines, fault.peers)
        )
        fault = replace(fault, machines=names, peers=peers)
        _log.info(fault.sentence)
        if fault.kind in _OPERATIONS:
            await self._operate(fault.kind, names[0], writers[-1] if writers else None)
            return
        machines = self._fleet.machines
        await asyncio.gather(*(self._last(fault, machines[each]) for each in names))
        _log.info(f"the fault of {' and '.join(names)} ends", fault=fault.kind.name.lower())

    async def _last(self, fault, machine):
        with _member_of(self._faulty, machine.name), self._of_kind(fault, machine):
            await asyncio.sleep(fault.for_s)
        self._ended_at[machine.name] = self._loop.now

    def _of_kind(self, fault, machine):  # noqa: C901, PLR0911 - one for each kind
        own, others = {machine.name}, self._fleet.machines.keys() - {machine.name}
        blocked = self._network.blocked
        match fault.kind:
            case Kind.KILL:
                return self._down(machine, machine.kill)
            case Kind.POWER_CUT:
                return self._down(machine, machine.lose_power)
            case Kind.POWER_CUT_AT_SYNC:
                return self._down(machine, lambda: self._cut_at_sync(machine))
            case Kind.LOSE_DISK:
                return self._down(machine, machine.lose_disk)
            case Kind.FREEZE:
                return self._frozen(machine.process)
            case Kind.ISOLATE:
                return _member_of(blocked, (own, others), (others, own))
            case Kind.MUTE:
                return _member_of(blocked, (own, others))
            case Kind.DEAFEN:
                return _member_of(blocked, (others, own))
            case Kind.CUT:
                peers = set(fault.peers) - own
                return _member_of(blocked, (own, peers), (peers, own))
            case Kind.SLOW:
                return _member_of(self._network.slow, machine.name)
            case Kind.RESET:
                for end in self._network.ends_of(machine.name):
                    end.fail()
                    if end.peer:
                        end.peer.fail()
                return _member_of([])
            case Kind.FAIL_SYNCS:
                return _disk_flag(machine, "is_failing")
            case Kind.FILL_DISK:
                return _disk_flag(machine, "is_full")

    @contextmanager
    def _down(self, machine, stop):
        with _member_of(self._fleet.held_down, machine.name):
            stop()
            yield
        if machine.disk:
            machine.disk.before_sync = lambda: None
        self._fleet.restart(machine)

    def _cut_at_sync(self, machine):
        left = iter(range(self._loop.random.randrange(4)))

        def before_sync():
            if next(left, None) is None:
                machine.lose_power()

        machine.disk.before_sync = before_sync

    @contextmanager
    def _frozen(self, process):
        self._loop.freeze(process)
        yield
        self._loop.thaw(process)

    async def _operate(self, kind, name, writer):
        if kind is Kind.BULK_LOAD:
            for _ in range(_BULK_RECORDS if writer else 0):
                self._loop.call_in(
                    writer.process, self._loop.now, writer.commit, _BULK_RECORD_BYTES
                )
                await asyncio.sleep(0.1)
            return
        async with open_channel(CONTROL) as channel:
            control = control_pb2_grpc.ControlStub(channel)
            if kind is Kind.DRAIN:
                request = fleet_pb2.DrainNodeRequest(name=name)
                call = fleet_pb2_grpc.StorageFleetStub(channel).DrainNode(request, timeout=5)
            elif kind is Kind.FAILOVER:
                call = control.Failover(control_pb2.FailoverRequest(), timeout=5)
            else:
                durable = (
                    self._fleet.invariants.volumes[writer.volume].acknowledged if writer else b""
                )
                lsn = LOG_START + max(len(durable) - 2000, 100)
                call = control.Backtrack(control_pb2.BacktrackRequest(lsn=lsn), timeout=5)
            try:
                with calling("the control plane", kind.name):
                    await call
                if kind is Kind.DRAIN:
                    self.drained.add(name)
            except BorealError as error:
                _log.info("the operation has not succeeded", why=error.message)


_OPERATIONS = {Kind.DRAIN, Kind.FAILOVER, Kind.BACKTRACK, Kind.BULK_LOAD}


@contextmanager
def _member_of(collection, *items):
    collection += items
    yield
    for item in items:
        collection.remove(item)


@contextmanager
def _disk_flag(machine, flag):
    setattr(machine.disk, flag, True)
    yield
    setattr(machine.disk, flag, False)
