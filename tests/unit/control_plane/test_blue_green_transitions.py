"""Goal: a deployment loses no commit and leaves nothing blocked, whatever fails at whichever step.

Method: the pure state machine drives a model of both clusters. A volume is its number of commits,
and blue commits before every action unless it is drained. Each fault is injected at each step.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from types import SimpleNamespace

import pytest

from boreal.client.blue_green import PROVISIONING, SWITCHING_OVER, details_of, status_of
from boreal.errors import BadUsage, DiskFull, Failed, MalformedRequest, NotNow, UnknownOutcome
from boreal.rpc.generated.catalog_pb2 import BlueGreen, ClusterSpec, EngineBuild, Upgrade
from boreal.rpc.generated.compute_pb2 import BlueGreenRequest as Request
from boreal.rpc.generated.compute_pb2 import BlueGreenResponse as Response
from control_plane.catalog.blue_green import model, rules, transitions
from control_plane.catalog.blue_green.model import Step

OLD, NEW = (EngineBuild(engine="postgres", version=x, source=x) for x in ("16.14", "18.6"))
POLLS = 3


class World:
    """Blue has a small db-1, and a large db-2 as its writer."""

    def __init__(self):
        instances = [{"name": f"db-{n}", "size": {"cpus": n}} for n in (1, 2)]
        spec = ClusterSpec(name="blue", engine="postgres", build=OLD, instances=instances)
        deployment = BlueGreen(
            id="bgd-1",
            green=rules.green_spec(ClusterSpec(name="green"), spec, "db-2"),
            target=NEW,
            settings={"work_mem": "7MB"},
            counterparts={"db-2": "db-1", "db-1": "db-2"},
        )
        spec.blue_green.CopyFrom(deployment)
        self.clusters = {"blue": model.Cluster(spec=spec, writer="db-2", volume="b", serves=True)}
        self.commits, self.acknowledged = {"b": 0, "g": 0}, 0
        self.adoptions, self.polls, self.answers, self.asked = {}, {}, {}, []
        self.progress, self.overdue, self.steps = model.Progress(), False, 0
        self.not_compared = ["public.t.c: green lacks it"]

    @property
    def now(self):
        blue, green = self.clusters["blue"], self.clusters.get("green")
        return model.Situation(blue=blue, green=green, now_ms=1, overdue=self.overdue)

    def change(self, name, **fields):
        self.clusters[name] = replace(self.clusters[name], **fields)

    def step(self, before=None, after=None):
        """One iteration of the driver, with an error before or after the action's effect."""
        self.steps += 1
        assert self.steps < 200, "it does not end"
        if self.now.blue.serves and not self.now.blue.drained:
            self.commits[self.now.blue.volume] += 1
            self.acknowledged += 1
        progress, action = transitions.in_stage(self.progress, self.now.deployment.stage), None
        try:
            action = transitions.decide(self.now, progress)
            if before:
                raise before
            result = self.ask(action) if isinstance(action, model.Ask) else self.perform(action)
            if after:
                raise after
            progress = transitions.succeeded(self.now, progress, action, result or model.Result())
        except (BadUsage, Failed, MalformedRequest, NotNow, UnknownOutcome) as error:
            progress = transitions.failed(self.now, progress, action, error)
        self.progress = transitions.in_stage(progress, self.now.deployment.stage)
        assert self.commits[self.now.blue.volume] == self.acknowledged

    def perform(self, action):
        match action:
            case model.Save(spec):
                self.change(spec.name, spec=spec)
            case model.Clone(asked):
                assert "green" not in self.clusters
                spec = ClusterSpec(uid="g", engine="postgres", build=OLD, green_of="bgd-1")
                spec.MergeFrom(asked)
                spec.instances[0].name, spec.instances[1].name = "db-1", "db-2"
                self.clusters["green"] = model.Cluster(spec=spec, writer="db-1", volume="g")
            case model.ReplaceSettings(_, name, settings):
                self.change(name, settings=settings)
            case model.BeginUpgrade(name):
                self.clusters[name].spec.upgrade.stage = Upgrade.CONVERTING
            case model.BeginDrain():
                self.change("blue", drained=True)
            case model.EndDrain():
                self.change("blue", drained=False, switches_volume=False)
            case model.Adopt(_, name, _, volume, lsn):
                assert not self.clusters[name].switches_volume
                self.adoptions[name] = lsn or self.commits[volume]
                self.change(name, switches_volume=True)
            case model.Wait():
                self.reconcile()

    def reconcile(self):
        """What the coordinators and the reconcilers do while the driver waits."""
        for name, cluster in self.clusters.items():
            self.change(name, serves=not cluster.switches_volume)
            if cluster.spec.upgrade.stage == Upgrade.CONVERTING:
                cluster.spec.upgrade.stage = Upgrade.COMPLETED
                cluster.spec.build.CopyFrom(NEW)
            if cluster.switches_volume:
                writer = SimpleNamespace(instance=cluster.writer)
                durable = SimpleNamespace(writer=writer, volume=cluster.volume, volume_history=())
                spec = rules.exchanged(cluster.spec, durable, cluster.settings, 1, in_image=False)
                self.commits[name] = self.adoptions[name]
                self.change(name, spec=spec, volume=name, drained=False, switches_volume=False)

    def ask(self, call):
        self.asked.append(call)
        if isinstance(answer := self.answers.get(call.step), Exception):
            raise answer
        request, response = call.request, Response()
        at_blue = request.action in {Request.PUBLISH, Request.WATCH, Request.READ}
        assert call.cluster == ("blue" if at_blue else "green")
        match request.action:
            case Request.STATUS:
                self.polls = {}
            case Request.COMPARE:
                count = self.polls.get(request.switchover, 0) + 1
                self.polls = {request.switchover: count}
                response.comparison.progress = f"{count} of {POLLS} tables"
                if count >= POLLS:
                    response.comparison.finished = True
                    response.comparison.not_compared[:] = self.not_compared
                    response.contents.switchover = request.switchover
            case Request.READ:
                response.contents.CopyFrom(request.contents)
                response.contents.position = str(self.commits["b"])
            case Request.TAKE_OVER:
                if self.polls.get(request.contents.switchover, 0) < POLLS:
                    raise Failed("the tables were not compared")
                response.durable_lsn = int(request.contents.position)
        return answer or model.Result(response=response)

    def replace_writer(self, name):
        if name in self.clusters:
            writer = "db-1" if self.clusters[name].writer == "db-2" else "db-2"
            self.change(name, writer=writer, drained=False, switches_volume=False)
        if name == "green":
            self.polls = {}

    def settle(self):
        while self.now.deployment.stage in PROVISIONING | SWITCHING_OVER:
            self.step()
        return status_of(self.now.deployment)

    def begin_switchover(self):
        self.overdue = False
        self.perform(transitions.begin_switchover(self.now.blue.spec, 0, now_ms=1))


@pytest.fixture
def world():
    world = World()
    assert world.settle() == "AVAILABLE"
    return world


def crash(world):
    world.progress = model.Progress()


def crash_while_giving_up(world):
    world.step(before=Failed("a call"))
    if world.progress.abort:
        world.step()
    crash(world)


FAULTS = {
    "crash": crash,
    "crash while giving up": crash_while_giving_up,
    "blue's writer": lambda world: world.replace_writer("blue"),
    "green's writer": lambda world: world.replace_writer("green"),
    "full disk": lambda world: world.step(before=DiskFull("no room")),
    "lost answer": lambda world: world.step(after=UnknownOutcome("no answer")),
    "timeout": lambda world: setattr(world, "overdue", True),
}


def every_step():
    world = World()
    while world.now.deployment.stage != BlueGreen.COMPLETED:
        if world.now.deployment.stage == BlueGreen.AVAILABLE:
            world.begin_switchover()
        yield deepcopy(world)
        world.step()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_at_any_step_ends_on_one_version_with_every_commit(fault):
    for world in every_step():
        FAULTS[fault](world)
        if (status := world.settle()) != "SWITCHOVER_COMPLETED":
            blue = world.now.blue
            assert (blue.spec.build, blue.settings, blue.drained) == (OLD, {}, False)
            assert not blue.spec.HasField("incoming")
            world.step()
            assert world.polls == {}, f"green's writes stay blocked after {status}"
            world.begin_switchover()
            assert world.settle() == "SWITCHOVER_COMPLETED"

        blue, green = world.now.blue, world.now.green
        assert (blue.spec.build, blue.settings) == (NEW, {"work_mem": "7MB"})
        assert (green.spec.build, green.spec.green_of) == (OLD, "")
        assert green.settings["default_transaction_read_only"] == "on"
        assert world.commits[green.volume] == world.commits["b"]
        assert [x.size.cpus for x in (*blue.spec.instances, *green.spec.instances)] == [1, 2, 2, 1]
        assert world.now.deployment.not_compared == world.not_compared


def test_bad_usage_ends_the_deployment_only_before_the_commit():
    for world in every_step():
        is_committed = world.now.deployment.stage == BlueGreen.EXCHANGING
        world.step(before=BadUsage("DDL"))
        assert world.settle() == (
            "SWITCHOVER_COMPLETED" if is_committed else "INVALID_CONFIGURATION"
        )
        assert not any(x.drained or x.spec.green_of for x in world.clusters.values())


def problem(text):
    return model.Result(response=Response(problem=text))


@pytest.mark.parametrize(
    ("step", "answer", "why"),
    [
        (Step.WATCH, problem("prepared transactions"), "prepared transactions"),
        (Step.COMPARE, Failed("public.t differs"), "public.t differs"),
        (Step.READ, problem("too many changed tables"), "too many"),
        (Step.READ, model.Result(took_s=11), "would stall for 11 s"),
        (Step.FINAL_READ, problem("unlogged rows"), "unlogged rows"),
        (Step.TAKE_OVER, NotNow("green is starting"), "green is starting"),
    ],
)
def test_a_switchover_fails_at_the_first_call_that_reports_a_problem(world, step, answer, why):
    world.answers[step] = answer
    world.begin_switchover()
    assert (world.settle(), world.asked[-1].step) == ("SWITCHOVER_FAILED", step)
    assert why in world.now.deployment.error


@pytest.mark.parametrize("answer", [UnknownOutcome("late"), model.Result(took_s=3)])
def test_a_lagging_green_keeps_its_comparison_until_the_timeout(world, answer):
    world.answers[Step.MEASURE_LAG] = answer
    world.begin_switchover()
    for _ in range(30):
        world.step()
    assert world.progress.extensions == POLLS - 1
    world.overdue = True
    assert world.settle() == "SWITCHOVER_FAILED"
    assert "does not keep up" in world.now.deployment.error
    assert not {Step.STATUS, Step.FINAL_READ} & {call.step for call in world.asked}


def test_progress_is_shown_and_what_was_not_compared_is_bounded(world):
    world.not_compared = ["€" * 1000] * 500
    world.answers[Step.CATCH_UP] = model.Result(took_s=5)  # a scan of tables is not lag
    world.begin_switchover()
    world.step()
    world.step()
    assert details_of(world.now.deployment, world.progress.shown) == [
        "comparing the tables",
        "1 of 3 tables",
    ]
    assert world.settle() == "SWITCHOVER_COMPLETED"
    assert world.now.deployment.not_compared[-1] == "and 400 more"
    assert world.now.blue.spec.ByteSize() < 50_000


@pytest.mark.parametrize(
    ("answers", "status"),
    [
        ({Step.STATUS: problem("replication fails")}, "REPLICATION_DEGRADED"),
        ({Step.STATUS: NotNow("there is no writer")}, "REPLICATION_DEGRADED"),
        ({Step.WATCH: problem("prepared transactions")}, "AVAILABLE"),
    ],
)
def test_the_status_tells_whether_green_follows(world, answers, status):
    for world.answers, expected in ((answers, status), ({}, "AVAILABLE")):
        for _ in range(3):
            world.step()
        assert status_of(world.now.deployment, world.progress.shown) == expected
