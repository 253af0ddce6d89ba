"""The cluster of `boreal rehearse`: a temporary one, the user's, or one that the set-up creates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from boreal.command_line.new_cluster_options import refuse_new_cluster_options
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, ProcessFailed
from boreal.local import cluster
from boreal.model.identifiers import chosen_master_user, identifier_of, is_set_up
from boreal.names import FIRST
from boreal.operations import clusters
from boreal.operations.application_login import login_of, proxies_of
from boreal.operations.new_cluster import NewCluster
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from lab.application.execution import set_up
from lab.deployments.local import LocalDeployment
from lab.rehearse.scenarios import PREFIX
from lab.running import cluster_fixture
from lab.running.deployment_options import DeploymentOptions
from lab.running.display import Display
from lab.spec.application_spec import ApplicationSpec
from lab.spec.experiment import Experiment

_AVAILABLE_S: Final = 180.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterChoice:
    """The options of `boreal rehearse` that decide its cluster, and the way to it."""

    existing: DeploymentOptions
    new: NewCluster
    """The options of the temporary cluster, if `existing` selects none."""
    setups: Sequence[ApplicationSpec] = ()
    created: str = ""
    """Which of the clusters that the set-up creates is to be used; empty if it is the only one."""
    uses_proxy: bool = True

    @contextmanager
    def prepared(
        self, largest: Experiment, report_dir: Path, display: Display
    ) -> Iterator[LocalDeployment]:
        """Run the set-up commands, and yield the locked cluster for the scenarios.

        That is the one that a set-up command has created, unless --cluster names another.
        `largest` is the experiment that needs the most readers. Raises BorealError.
        """
        any_readers = replace(largest, readers=0)
        with ExitStack() as stack:
            if directory := self.existing.directory:
                current = stack.enter_context(
                    cluster_fixture.existing(directory, any_readers, display)
                )
            else:
                temporary = cluster_fixture.temporary_with(self.new, largest.readers, display)
                current = LocalDeployment(stack.enter_context(temporary))
                stack.enter_context(current.connected())
                current.hold()
            for number, setup in enumerate(self.setups, 1):
                known = {each.uid for each in _clusters(current)}
                log = report_dir / f"{PREFIX}setup{f'-{number}' if number > 1 else ''}.log"
                with display.waiting("running the set-up command ..."):
                    set_up(setup, current.state_dir, log)
                made = [each for each in _clusters(current) if each.uid not in known]
                if not self.existing.cluster and (spec := choose(made, self.created)):
                    home = _await_created(current, spec, display)
                    current = stack.enter_context(
                        cluster_fixture.existing(home, any_readers, display)
                    )
            if self.created and current.config.is_first:
                there = ", ".join(map(identifier_of, _clusters(current)))
                raise BadUsage(
                    f"there is no cluster {self.created[:80]!r}, and the set-up has not created "
                    f"it; after the set-up there are: {there}"
                )
            current.database = login_of(current.config, display.log).database
            yield current

    def proxy(self, deployment: LocalDeployment, display: Display) -> str:
        """The name of the RDS Proxy that the application goes through; empty for none."""
        names = [each.name for each in proxies_of(deployment.config)] if self.uses_proxy else []
        if names:
            others = f", and not through {', '.join(names[1:])}" if names[1:] else ""
            display.log(f"the application connects through the proxy {names[0]}{others}")
        return names[0] if names else ""


def where(
    data_dir: Path | None, name: str | None, *, has_setup: bool
) -> tuple[DeploymentOptions, str]:
    """Interpret --data-dir and --cluster: return the existing cluster that they select, and the
    name of one that the set-up is to create in a temporary fleet.

    Raises BadUsage if the selected cluster is missing or down, or has options for a new one.
    """
    options = DeploymentOptions(data_dir=data_dir, cluster=name)
    try:
        directory = options.directory
    except BadUsage:
        if data_dir or not has_setup or name == FIRST:
            raise
        return DeploymentOptions(), name or ""
    if directory:
        remedy = "leave it out, or leave out --data-dir and --cluster"
        refuse_new_cluster_options(remedy, but=("engine", "like_aurora"))  # those are compared
        clusters.check_running(cluster.load(directory))
    return options, ""


def _clusters(deployment: LocalDeployment) -> list[ClusterSpec]:
    listing = deployment.call(lambda remote: remote.catalog.listing())
    return [x.spec for x in listing.entries if not (x.spec.snapshot or x.spec.deleting)]


def choose(made: Sequence[ClusterSpec], wanted: str) -> ClusterSpec | None:
    """Choose among the clusters that a set-up command has created: the one named `wanted`, or
    without a name the only one of the AWS API with instances. Pure.

    Returns None if there is none, and raises BadUsage if they leave no choice or several.
    """
    if wanted:
        made = [each for each in made if wanted in {each.name, identifier_of(each)}]
    else:  # a clone that the `boreal` command has made may be a safety copy, or a test's
        made = [each for each in made if chosen_master_user(each)]
    usable = [each for each in made if each.instances]
    names = ", ".join(sorted(map(identifier_of, usable or made)))
    if len(usable) > 1:
        raise BadUsage(
            f"the set-up has created several clusters: {names}. Choose one with --cluster"
        )
    if made and not usable:
        raise BadUsage(f"the set-up has created no instance in {names}; add one to it")
    return usable[0] if usable else None


def _await_created(deployment: LocalDeployment, spec: ClusterSpec, display: Display) -> Path:
    """Wait until a cluster that a set-up command has created serves, and return its directory."""
    name = identifier_of(spec)

    def serves() -> bool:
        entry = deployment.call(lambda remote: remote.catalog.get(spec.name))
        return entry.state.phase == ClusterState.AVAILABLE and is_set_up(entry.spec)

    with display.waiting(f"waiting for the cluster {name} ..."):
        wait_until(
            serves,
            timeout_s=stretched_s(_AVAILABLE_S),
            otherwise=lambda: ProcessFailed(
                f"the cluster {name}, which the set-up command has created, does not become "
                "available. Create it in a fleet of `boreal up`, where `boreal logs aws` says why"
            ),
            poll_s=0.2,
        )
    display.log(f"the scenarios run on {name}, which the set-up command has created")
    return clusters.directory(deployment.config.fleet.directory, spec.name)
