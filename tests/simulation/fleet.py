"""The machines of a simulated fleet, each of which runs one of Boreal's programs."""

import asyncio
import shutil
from itertools import count

import storage_node.__main__ as log_process
from boreal.concurrency.tasks import first_of
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.quorum import epoch_of
from boreal.rpc.edge import lineage_from_wire
from boreal.security.encryption import Keys
from compute_node.storage.group_client import members_of
from control_plane import server
from control_plane.runtime import Runtime
from storage_node.config import StorageConfig
from storage_node.log.membership import Membership
from storage_node.log.volumes import Volumes
from tests.simulation.disk import Disk
from tests.simulation.faults import Faults
from tests.simulation.instance import Instance
from tests.simulation.invariants import Invariants, Violation
from tests.simulation.loop import Process
from tests.simulation.pages import PageProcess

_RESTART_S = 1.0

_log = logs.Log()


class Machine:
    """A machine with one program, which is started again if it ends by itself."""

    def __init__(self, fleet, name):
        self.fleet, self.name = fleet, name
        self.process = self.disk = None

    @property
    def is_up(self):
        return self.process is not None and self.process.is_alive

    def start(self):
        if not self.is_up:
            self.fleet.network.unpowered.discard(self.name)
            self.process = Process(self.name, self.disk)
            self.fleet.loop.spawn(self.process, self._supervise())

    async def _supervise(self):
        try:
            await self.run()
        except* (BorealError, OSError) as errors:  # such as a disk that fails, or a refusal
            _log.warning("the process has ended", why=str(first_of(errors)))
        except* Exception as errors:  # noqa: BLE001 - it fails the run
            self.fleet.crashed(self.name, errors)
        self.kill()
        loop = self.fleet.loop
        loop.call_in(self.fleet.network.process, loop.now + _RESTART_S, self.fleet.restart, self)

    def kill(self):
        if self.is_up:
            for end in self.fleet.network.ends_of(self.name):
                end.close(reset=True)
            self.process.is_alive = False

    def lose_power(self):
        if self.process:
            self.process.is_alive = False
        self.fleet.network.unpowered.add(self.name)
        for end in self.fleet.network.ends_of(self.name):
            end.lose_power()


class StorageMachine(Machine):
    """A storage node: the real log process, and a stand-in for the page process."""

    def __init__(self, fleet, name, zone, *, keeps_pages):
        super().__init__(fleet, name)
        self.zone, self.keeps_pages = zone, keeps_pages
        self.disk = Disk(fleet.new_directory())
        self.volumes = self.pages = None

    async def run(self):
        self.config = StorageConfig(
            name=self.name,
            zone=self.zone,
            data_dir=self.disk.root,
            host=self.name,
            control="control:1",
            log_port=1,
            frames_port=2,
            pages_port=3,
            page_frames_port=4,
            keeps_pages=self.keeps_pages,
            history_bytes=self.fleet.history_bytes,
            keys=self.fleet.keys,
            scrub_interval_s=0,
        )
        await log_process.serve(self.config, (lambda: self.pages) if self.keeps_pages else None)

    def opened(self, volumes):
        """Begin to watch the copies that the log process has just opened."""
        self.volumes, self.pages = volumes, PageProcess(self.config, volumes)
        invariants = self.fleet.invariants
        self.process.after_step = lambda: invariants.observe(self.name, volumes)

    def lose_power(self):
        super().lose_power()
        former = self.disk
        self.disk = former.after_power_cut(self.fleet.new_directory(), self.fleet.loop.random)
        self.disk.is_failing, self.disk.is_full = former.is_failing, former.is_full

    def lose_disk(self):
        super().lose_power()
        self.disk = Disk(self.fleet.new_directory())
        self.fleet.invariants.forget(self.name)


class ControlMachine(Machine):
    """The real control plane. Its disk loses nothing."""

    directory = None

    async def run(self):
        # SQLite would find the store locked by the former run, which is in this process too.
        former, self.directory = self.directory, self.fleet.new_directory()
        if former:
            shutil.copytree(former, self.directory)
        config = server.ControlConfig(
            data_dir=self.directory, host="control", port=1, runtime=Runtime()
        )
        await server.serve(config, None)


class InstanceMachine(Machine):
    """A database instance."""

    instance = None

    async def run(self):
        self.instance = Instance(self.name, self.fleet.invariants)
        await self.instance.run()


class Fleet:
    """A control plane, two instances, and six storage nodes in three zones, with one spare."""

    def __init__(self, loop, directory, fail, scenario):
        self.loop, self.network, self._fail = loop, loop.network, fail
        self.page_copies, self.history_bytes = scenario.page_copies, scenario.history_bytes
        self.keys = Keys(key=bytes(32)) if scenario.is_encrypted else Keys()
        self.invariants = Invariants(self, fail)
        self.held_down = []
        """The machines that a fault keeps from starting."""
        self._directories = (directory / str(number) for number in count())
        self.member_lists = {}
        """Each member list that the control plane has announced, by its membership epoch."""
        self.nodes = [
            StorageMachine(
                self,
                f"sn-{number + 1}",
                f"zone-{number // 2 % 3 + 1}",
                keeps_pages=self.page_copies == 6 or number % 2 == 0,
            )
            for number in range(6 + scenario.has_spare)
        ]
        self.instances = [InstanceMachine(self, f"db-{number}") for number in (1, 2)]
        machines = (ControlMachine(self, "control"), *self.nodes, *self.instances)
        self.machines = {each.name: each for each in machines}
        self.with_pages = [each.name for each in self.nodes if each.keeps_pages]
        self.faults = Faults(self)
        _watch(self)

    def new_directory(self):
        return next(self._directories)

    def restart(self, machine):
        if machine.name not in self.held_down:
            machine.start()

    def crashed(self, name, errors):
        violation = Violation(None, f"{name} ended with {errors.exceptions[0]!r}")
        violation.__cause__ = errors
        self._fail(violation)

    def members(self):
        """The storage nodes of the newest member list that the control plane has announced."""
        return self.member_lists[max(self.member_lists)] if self.member_lists else {}

    def announced(self, answer):
        """Take note of the members and branches in a heartbeat's answer."""
        for group in answer.groups:
            members = members_of(group.members)
            self.member_lists[epoch_of(members)] = members
        for branch in (*answer.branches, *answer.missed_branches):
            if branch.HasField("point"):
                lineage = lineage_from_wire(branch.point.lineage)
                self.invariants.branched(branch.volume_id, branch.parent_id, lineage)

    def writers(self):
        """The writers that take commits, newest last. A superseded one may not know it yet."""
        running = (each.instance.writer for each in self.instances if each.is_up and each.instance)
        writers = [each for each in running if each and each.is_admitting]
        return sorted(writers, key=lambda each: each.epoch)


def _watch(fleet):
    """Have the log processes show their volumes and the control plane's answers to `fleet`."""

    class WatchedVolumes(Volumes):
        def __init__(self, config):
            super().__init__(config)
            self._node = config.name
            if asyncio.get_running_loop().process.is_alive:
                fleet.machines[config.name].opened(self)

        def drop(self, volume, epoch):
            gone = super().drop(volume, epoch)
            fleet.invariants.forget(self._node, volume)
            return gone

    class WatchedMembership(Membership):
        def learn(self, own, answer, sent_at=0.0):
            fleet.announced(answer)
            super().learn(own, answer, sent_at)

    log_process.Volumes, log_process.Membership = WatchedVolumes, WatchedMembership
