"""`boreal rehearse`: runs the built-in experiments `rehearse-*` with a user's application."""

from __future__ import annotations

import json
import shlex
import shutil
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

import click
from rich.console import Console

from boreal.command_line.given_options import not_empty
from boreal.command_line.groups import Verbs
from boreal.command_line.new_cluster_options import new_cluster_options
from boreal.errors import BadUsage, BorealError
from boreal.operations.interrupt import interrupt_on_termination
from boreal.operations.new_cluster import NewCluster
from lab.rehearse.cluster import ClusterChoice, where
from lab.rehearse.options import (
    CheckOptions,
    ReportOptions,
    check_options,
    duration_option,
    report_options,
)
from lab.rehearse.results import Outcome, as_junit, conclusion, outcome_of, skipped_lines
from lab.rehearse.run import run_scenarios, void_outcome
from lab.rehearse.scenarios import SCENARIOS
from lab.running.display import Display
from lab.spec import application_spec
from lab.spec.application_spec import ApplicationSpec
from lab.spec.experiment import MAX_CLIENTS
from lab.spec.faults_spec import MAX_DURATION_S
from lab.workloads.command import MAX_TIMEOUT_S


@click.group(cls=Verbs)
def main() -> None:
    """The click group around `rehearse`, which prints its errors as those of any other verb."""


@main.command(
    context_settings={"help_option_names": ["-h", "--help"], "allow_interspersed_args": False},
    epilog="\b\nThe scenarios are:\n"
    + "\n".join(f"  {each.name:<14} {each.what}" for each in SCENARIOS.values()),
)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@check_options
@click.option(
    "--setup",
    "setups",
    multiple=True,
    metavar="SHELL-COMMAND",
    help="Run this shell command once before the scenarios, with the application's variables. Use "
    "it for migrations, or for Terraform: if it creates a cluster, all that follows uses that one. "
    "You can repeat this option.",
)
@click.option(
    "--during",
    metavar="SHELL-COMMAND",
    callback=not_empty,
    help="In the scenario `command`, run this shell command while the checks run, with the "
    "application's variables. Use it for a migration or an upgrade.",
)
@click.option(
    "--scenario",
    "scenarios",
    multiple=True,
    type=click.Choice(SCENARIOS),
    metavar="NAME",
    help="Run only this scenario. You can repeat this option.  [default: all scenarios]",
)
@duration_option(
    "within", 30, 1, MAX_DURATION_S, "Allow this long for recovery, from the start of the fault."
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Use the running cluster in this directory, for example because it has your schema. "
    "The faults also affect its other clients.  [default: a temporary, empty cluster]",
)
@click.option(
    "--cluster",
    "cluster_name",
    metavar="NAME",
    callback=not_empty,
    help="Use this cluster, such as `main` or a clone, of the fleet in --data-dir or in the "
    "default data directory. It can also be one that --setup creates.",
)
@new_cluster_options
@click.option(
    "--no-proxy",
    is_flag=True,
    help="Connect the application directly, although the cluster has an RDS Proxy.",
)
@duration_option(
    "stale-dns",
    application_spec.DEFAULT_STALE_DNS_S,
    0,
    application_spec.MAX_STALE_DNS_S,
    "Simulate stale DNS: after a failover, the writer endpoint still points to the former writer, "
    "now a reader, for this long.",
)
@click.option(
    "--addresses",
    is_flag=True,
    help="Give the application IP addresses instead of host names. Statically linked "
    "programs, such as most Go programs, and programs linked with musl need this.",
)
@click.option(
    "--clients",
    type=click.IntRange(1, MAX_CLIENTS),
    default=4,
    show_default=True,
    help="Run at most this many copies of each check concurrently.",
)
@click.option(
    "--rate",
    type=click.IntRange(1, 1000),
    default=10,
    show_default=True,
    help="Run each check this many times per second, in total over all clients.",
)
@duration_option(
    "check-timeout", 5, 0.1, MAX_TIMEOUT_S, "Count a check as failed if it takes longer than this."
)
@duration_option(
    "start-timeout",
    application_spec.DEFAULT_START_TIMEOUT_S,
    1,
    application_spec.MAX_START_TIMEOUT_S,
    "Allow this long from the start of the application until the first successful check.",
)
@report_options
def rehearse(
    *,
    command: tuple[str, ...],
    checks: CheckOptions,
    setups: tuple[str, ...],
    during: str | None,
    scenarios: tuple[str, ...],
    within_s: float,
    data_dir: Path | None,
    cluster_name: str | None,
    new: NewCluster,
    no_proxy: bool,
    stale_dns_s: float,
    addresses: bool,
    start_timeout_s: float,
    reports: ReportOptions,
) -> None:
    """Test whether your application recovers from Aurora's failovers.

    COMMAND starts your application. It is started again for each scenario, through `boreal exec`,
    so $DATABASE_URL points to endpoints that behave like Aurora's. The --check command runs
    repeatedly during the scenario. The application has recovered once no more checks fail, and the
    cluster commits its writes again. With --stored-ids, each write is also looked up.

    The exit code is 0 if the application recovered in every scenario, 1 if it did not, and 2 for a
    usage error. See `boreal docs rehearse`.

    \b
    Examples:
      boreal rehearse --check 'curl -fsS -d item=tea localhost:8000/orders' -- ./my-server
      boreal rehearse --check ./place-order --stored-ids 'select id from orders' -- ./my-server
    """
    if checks.database and not checks.stored_query:
        raise BadUsage("--database is for the query of --stored-ids; give that too")
    _check_commands(command, checks.commands, setups)
    application = ApplicationSpec(
        run=shlex.join(command),
        stale_dns_s=stale_dns_s,
        addresses=addresses,
        start_timeout_s=start_timeout_s,
    )
    loads = checks.workloads()
    experiments = {
        name: replace(
            SCENARIOS[name].experiment(application, loads, within_s, during or ""),
            engine=new.server.engine,
            like_aurora=new.server.like_aurora,
        )
        for name in scenarios or SCENARIOS
    }
    options, created = where(data_dir, cluster_name, has_setup=bool(setups))
    for directory in (reports.report_dir, *([reports.junit.parent] if reports.junit else ())):
        directory.mkdir(parents=True, exist_ok=True)
    judge = partial(outcome_of, is_named=bool(scenarios))
    choice = ClusterChoice(
        existing=options,
        new=new,
        setups=[replace(application, run=each) for each in setups],
        created=created,
        uses_proxy=not no_proxy,
    )
    outcomes: list[Outcome] = []
    try:
        outcomes.extend(run_scenarios(experiments, choice, reports, judge))
    except BorealError as error:
        outcomes += (void_outcome(name, error) for name in list(experiments)[len(outcomes) :])
        _publish(outcomes, reports)
        raise
    _publish(outcomes, reports)
    if not reports.as_json:
        _print(outcomes, Display(Console()))
        if not checks.stored_query:
            click.echo("Writes that were lost or doubled during a fault show with --stored-ids.")
    if not all(each.is_acceptable for each in outcomes):
        raise SystemExit(1)


def _check_commands(command: Sequence[str], checks: Sequence[str], setups: Sequence[str]) -> None:
    if not all(map(str.strip, checks)):
        raise BadUsage("--check is empty; give a command such as 'curl -f localhost:8000/orders'")
    if not all(map(str.strip, setups)):
        raise BadUsage("--setup is empty; give a command, or leave the option out")
    if not shutil.which(command[0]):
        raise BadUsage(
            f"{command[0][:200]!r} is not a program on PATH, or is not executable. For a shell "
            "command, write: -- sh -c 'COMMAND'"
        )


def _publish(outcomes: Sequence[Outcome], reports: ReportOptions) -> None:
    """Write the outcomes as JSON and as JUnit XML, if requested, even if no scenario could run."""
    if reports.as_json:
        click.echo(json.dumps([asdict(each) for each in outcomes], indent=2))
    if reports.junit:
        reports.junit.write_bytes(as_junit(outcomes))


def _print(outcomes: Sequence[Outcome], display: Display) -> None:
    tested = [each for each in outcomes if not each.skipped]
    width = max((len(each.scenario) for each in tested), default=0)
    click.echo()
    for each in tested:
        display.status_line(each.holds, f"{each.scenario:<{width}}  {each.summary}")
        for line in each.details:
            display.log(f"{'':<{width}}  {line}")
    if lines := skipped_lines(outcomes):
        click.echo("\n".join(("", *lines)))
    for cause in dict.fromkeys(each.cause for each in outcomes if each.cause):
        click.echo(f"\n{cause}")
    click.echo(f"\n{conclusion(outcomes)}")


if __name__ == "__main__":
    interrupt_on_termination()  # clean up as after Ctrl-C
    main(["rehearse", *sys.argv[1:]], prog_name="boreal")
