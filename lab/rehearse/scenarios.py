"""The scenarios of `boreal rehearse`, and when each of them applies."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from boreal.client.capacity import scales_to_zero, why_never_paused
from boreal.system.credential_faults import CredentialEvent
from lab import builtin_experiments
from lab.application.execution import Application
from lab.checkers import errors_end
from lab.deployments.local import LocalDeployment
from lab.results.verdicts import ENOUGH_HAPPENED
from lab.spec.application_spec import ApplicationSpec
from lab.spec.experiment import ExpectationSpec, Experiment, WorkloadSpec

PREFIX: Final = "rehearse-"
"""The beginning of the names of the scenarios' built-in experiments."""
COMMAND: Final = "command"
"""The scenario in which a command of the user's runs."""
_STALL_S: Final = 1.0
"""How long commits stall before the writer is lost in the scenario `silent-writer`.

Without a stall, an application that connects for each request would rarely lose a session.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """One event that Aurora can cause, as a built-in experiment with a user's application."""

    name: str
    what: str
    """What happens, in one line for `--help`."""
    obstacle: Callable[[Application, LocalDeployment], str] = lambda _application, _cluster: ""
    """Returns why the scenario does not apply to a working application; empty if it does."""
    silent: bool = False
    """Whether commits stall before the fault, and the lost writer's sessions get no packet."""
    closes_idle_sessions: bool = False

    def experiment(
        self,
        application: ApplicationSpec,
        checks: Sequence[WorkloadSpec],
        within_s: float,
        command: str = "",
    ) -> Experiment:
        """Build the experiment from its file of faults, the application and its checks.

        `command` is the user's, for the scenario that runs one.
        """
        experiment = builtin_experiments.read(PREFIX + self.name)
        (trigger,) = experiment.triggers
        if self.silent:
            stalling = tuple(replace(action, stalls_s=_STALL_S) for action in trigger.choices)
            trigger = replace(trigger, choices=stalling)
        if self.name == COMMAND:
            trigger = replace(trigger, choices=(replace(trigger.choices[0], command=command),))
        return replace(
            experiment,
            triggers=(trigger,),
            application=replace(
                application, silent=self.silent, closes_idle_sessions=self.closes_idle_sessions
            ),
            loads=tuple(checks),
            expectations=(
                ExpectationSpec(name=errors_end.NAME, bound=within_s),
                ExpectationSpec(name=ENOUGH_HAPPENED, bound=1),
            ),
        )


def _needs(event: CredentialEvent, otherwise: str) -> Callable[[Application, LocalDeployment], str]:
    """Make the obstacle of a scenario that applies only if the application has caused `event`."""
    return lambda application, _: "" if event in application.credential_events() else otherwise


def _bypasses_the_names(application: Application, _cluster: LocalDeployment) -> str:
    symptoms = application.symptoms()
    if symptoms and not symptoms.connections:
        return "the application does not connect to the cluster's host names"
    return ""


def _uses_no_reader(application: Application, cluster: LocalDeployment) -> str:
    symptoms = application.symptoms()
    if symptoms and symptoms.opened.keys() - {cluster.topology().writer}:
        return ""
    return "the application has not connected to a reader"


def _does_not_pause(_application: Application, cluster: LocalDeployment) -> str:
    spec = cluster.call(lambda remote: remote.catalog.get(cluster.config.name)).spec
    if not scales_to_zero(spec):
        return "the cluster's minimum capacity is not 0"
    return why_never_paused(spec)


SCENARIOS: Final = {
    each.name: each
    for each in (
        Scenario(name="failover", what="a planned failover promotes the reader"),
        Scenario(
            name="killed-writer",
            what="the writer is killed, and its connections are closed",
            closes_idle_sessions=True,
        ),
        Scenario(
            name="silent-writer",
            what="the writer is lost, and its connections stop responding",
            silent=True,
        ),
        Scenario(name="reboot", what="the writer restarts, and remains the writer"),
        Scenario(name="lost-reader", what="a reader is killed"),
        Scenario(
            name="lagging-reader", what="the readers stay a second behind", obstacle=_uses_no_reader
        ),
        Scenario(
            name="resume",
            what="the cluster pauses, and takes 15 s to resume",
            obstacle=_does_not_pause,
        ),
        Scenario(
            name="rotation",
            what="the managed master password is rotated, and sessions end",
            obstacle=_needs(
                CredentialEvent.SECRET_READ,
                "the application has not read a master user's secret that RDS manages",
            ),
        ),
        Scenario(
            name="expired-token",
            what="earlier IAM tokens expire, and sessions end",
            obstacle=_needs(
                CredentialEvent.TOKEN_ACCEPTED,
                "the application has not logged in with an IAM token",
            ),
        ),
        Scenario(name=COMMAND, what="the command of --during runs, such as a migration"),
        Scenario(
            name="blue-green",
            what="after a switchover, the names lead to the read-only former blue",
            obstacle=_bypasses_the_names,
        ),
    )
}


class NotApplicable(Exception):
    """A scenario does not apply to the application. The argument says why."""


def check_readers(experiment: Experiment, cluster: LocalDeployment) -> None:
    """Raise NotApplicable if a scenario's experiment needs a reader, and the cluster has none."""
    if experiment.readers and len(cluster.config.compute) < 2:
        raise NotApplicable("the cluster has no reader; add an instance to rehearse this")


class Selection:
    """Decides which scenarios apply, once, when the application first works."""

    def __init__(
        self, names: Sequence[str], cluster: LocalDeployment, *, has_command: bool
    ) -> None:
        self._names, self._cluster, self._has_command = names, cluster, has_command
        self._obstacles: dict[str, str] = {}

    def check(self, name: str, application: Application | None = None) -> None:
        """Raise NotApplicable if a scenario is known not to apply.

        `application` is the running application, if its checks have succeeded.
        """
        if name == COMMAND and not self._has_command:
            raise NotApplicable("no command was given with --during")
        if application and not self._obstacles:
            self._obstacles = {
                each: SCENARIOS[each].obstacle(application, self._cluster) for each in self._names
            }
        if why := self._obstacles.get(name):
            raise NotApplicable(why)
