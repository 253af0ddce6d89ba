"""Runs the scenarios of `boreal rehearse`, one after the other, on one cluster."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import click
from rich.console import Console

from boreal.command_line.given_options import on_command_line
from boreal.errors import BorealError
from boreal.operations.aws_traffic import api_metrics
from lab.application import stored_ids
from lab.checkers import errors_end
from lab.checkers.routine_events import FIRST_REQUEST_IS_SERVED, LAG_IS_TOLERATED
from lab.deployments.deployment import Deployment
from lab.faults.changes import COMMAND_SUCCEEDS
from lab.rehearse.cluster import ClusterChoice
from lab.rehearse.options import ReportOptions
from lab.rehearse.proxy_pinning import pinning
from lab.rehearse.results import Outcome, with_failed_warnings
from lab.rehearse.scenarios import NotApplicable, Selection, check_readers
from lab.results.result import Result, VerdictStatus
from lab.results.verdicts import APPLICATION_RUNS, VERIFIED
from lab.running import artifacts, cluster_fixture, runner
from lab.running.display import Display
from lab.spec.experiment import Experiment

_ON_APPLICATION = (
    LAG_IS_TOLERATED,
    FIRST_REQUEST_IS_SERVED,
    errors_end.NAME,
    stored_ids.NAME,
    COMMAND_SUCCEEDS,
    VERIFIED,
    APPLICATION_RUNS,
)


def run_scenarios(
    experiments: dict[str, Experiment],
    choice: ClusterChoice,
    reports: ReportOptions,
    judge: Callable[[str, Result, Path], Outcome],
) -> Iterator[Outcome]:
    """Run the scenarios on one cluster, and yield their outcomes.

    An error in the set-up or in the first scenario that applies ends the rehearsal.
    """
    progress, context = Display(Console(stderr=True)), click.get_current_context()
    cluster_fixture.undo_leftovers()
    largest = max(experiments.values(), key=lambda each: each.readers)
    with choice.prepared(largest, reports.report_dir, progress) as deployment:
        proxy = choice.proxy(deployment, progress)
        selection = Selection(
            list(experiments), deployment, has_command=bool(context.params["during"])
        )
        has_run = False
        for number, (name, experiment) in enumerate(experiments.items(), 1):
            try:
                selection.check(name)
                check_readers(experiment, deployment)
                progress.log(f"[{number}/{len(experiments)}] {name}: {experiment.description}")
                before = api_metrics(deployment.state_dir) if proxy else []
                command, on_ready = _command_line(context, name), partial(selection.check, name)
                result = runner.run(
                    _through(proxy, experiment), 1, deployment, progress, command, on_ready
                )
            except NotApplicable as why:
                outcome = Outcome(
                    scenario=name,
                    holds=VerdictStatus.VOID,
                    summary=f"does not apply: {why}",
                    skipped=not context.params["scenarios"],
                )
            except BorealError as error:
                if not has_run:
                    raise
                outcome = void_outcome(name, error)
            else:
                has_run = True
                if reports.fail_on_warning:
                    result = with_failed_warnings(result)
                outcome = judge(name, result, _save(result, reports.report_dir, deployment))
                if proxy:
                    pinned = pinning(proxy, before, api_metrics(deployment.state_dir))
                    outcome = replace(outcome, pinning=pinned)
            if not outcome.skipped:  # those are listed after the results
                progress.status_line(outcome.holds, outcome.summary)
            yield outcome


def _through(proxy: str, experiment: Experiment) -> Experiment:
    application = experiment.application and replace(experiment.application, proxy=proxy)
    return replace(experiment, application=application)


def _save(result: Result, report_dir: Path, deployment: Deployment) -> Path:
    """Save a scenario's report, and return its path.

    The cluster's logs are kept only if something besides the application went wrong.
    """
    others = (each for each in result.verdicts if each.expectation not in _ON_APPLICATION)
    is_well = all(each.holds is VerdictStatus.PASSED for each in others)
    page = report_dir / f"{result.name}.html"
    artifacts.save(result, page, None if is_well else deployment.state_dir / "logs")
    return page


def _command_line(context: click.Context, scenario: str) -> str:
    """The command that repeats one scenario."""
    words = ["boreal", "rehearse", "--scenario", scenario]
    for option in context.command.params:
        name = option.name or ""
        if name in {"command", "scenarios", "as_json", "junit"} or not on_command_line(
            context, name
        ):
            continue
        given = context.params[name]
        for value in given if isinstance(given, tuple) else (given,):
            words.append(option.secondary_opts[0] if value is False else option.opts[0])
            if not isinstance(value, bool):
                words.append(f"{value:g}s" if name.endswith("_s") else str(value))
    return shlex.join([*words, "--", *context.params["command"]])


def void_outcome(scenario: str, error: BorealError) -> Outcome:
    """The outcome of a scenario that an error has kept from running."""
    return Outcome(scenario=scenario, holds=VerdictStatus.VOID, summary=error.message)
