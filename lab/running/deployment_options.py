"""The command-line options that select an experiment's cluster."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, fields
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click

from boreal.command_line.given_options import not_empty
from boreal.errors import BadUsage
from boreal.local.cluster import default_data_dir, fleet_of
from boreal.local.throwaway import is_throwaway
from boreal.names import INSTANCE_NAMES
from boreal.operations import clusters
from lab.deployments import container_needs
from lab.deployments.compose import Compose, default_project
from lab.deployments.containers import ContainerDeployment
from lab.deployments.deployment import Deployment
from lab.deployments.kubernetes import KIND_CONTEXT, KIND_ENDPOINT, Kubernetes
from lab.deployments.regions import GlobalDeployment
from lab.faults import disk_image
from lab.running import cluster_fixture
from lab.running.display import Display
from lab.spec.experiment import STORAGE_IS_INTACT, Experiment
from lab.spec.faults_spec import (
    CREDENTIAL_FAULTS,
    NETWORK_FAULTS,
    READER,
    ROUTINE_EVENTS,
    WRITER,
    FaultKind,
)

AGAINST = click.Choice(("local", "compose", "kubernetes"))
Fixture = Callable[[Experiment], AbstractContextManager[Deployment | GlobalDeployment]]
"""A function that returns a context manager in which an experiment has a cluster to itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeploymentOptions:
    """The options that select the cluster: --against, --data-dir, --cluster, --context, --endpoint.

    Raises BadUsage if they conflict.
    """

    against: str = "local"
    data_dir: Path | None = None
    cluster: str | None = None
    context: str | None = None
    endpoint: str | None = None

    def __post_init__(self) -> None:
        if self._local_option and self.against != "local":
            raise BadUsage(
                f"{self._local_option} is for local clusters, not for --against {self.against}"
            )
        given = self.context, self.endpoint
        if any(given) and not (all(given) and self.against == "kubernetes"):
            raise BadUsage("--context and --endpoint go together, and with --against kubernetes")

    @property
    def _local_option(self) -> str:
        """The option that selects an existing local cluster; empty if none is given."""
        return "--data-dir" if self.data_dir else "--cluster" if self.cluster else ""

    @property
    def directory(self) -> Path | None:
        """The directory of the selected local cluster, or None.

        Raises BadUsage for an unknown name.
        """
        if not self._local_option:
            return None
        fleet = self.data_dir or Path(os.environ.get("BOREAL_DATA_DIR") or default_data_dir())
        return clusters.directory(fleet.absolute(), self.cluster or "")

    @property
    def arguments(self) -> str:
        """The options as command-line text, with a leading space."""
        given = {each.name.replace("_", "-"): getattr(self, each.name) for each in fields(self)}
        if self.against == "local":
            del given["against"]
        return "".join(f" --{name} {shlex.quote(str(it))}" for name, it in given.items() if it)

    @property
    def existing(self) -> Path | ContainerDeployment | None:
        """The existing cluster to use; None if each experiment gets a temporary one."""
        if self.against == "compose":
            return Compose(os.environ.get("COMPOSE_PROJECT_NAME") or default_project())
        if self.against == "kubernetes":
            return Kubernetes(self.context or KIND_CONTEXT, self.endpoint or KIND_ENDPOINT)
        return self.directory

    def check(self, experiment: Experiment) -> None:
        """Raise BadUsage if the experiment cannot run on the selected cluster."""
        if self.against == "local" and not self._local_option:
            if experiment.needs_disk_image and (lacking := disk_image.unavailable()):
                raise BadUsage(
                    f"{experiment.name} mounts a disk image, in order to cut its power or fill it. "
                    f"That needs {lacking}"
                )
            return
        option = self._local_option or "--against"
        if experiment.regions:
            raise BadUsage(
                f"{experiment.name} has `regions`: the lab makes their fleets and links itself, on "
                f"this machine, in order to kill and cut them. Run it without {option}"
            )
        if own := experiment.own_fleet_features:
            raise BadUsage(
                f"{experiment.name} has `{own[0]}`, and the lab does not touch the disk, the clock "
                f"or the backups of your fleet. Run it without {option}"
            )
        # With `pause`, the capacity only lets a temporary cluster pause.
        if experiment.capacity and FaultKind.PAUSE not in experiment.fault_kinds:
            raise BadUsage(
                f"{experiment.name} has a `capacity`, and the lab does not change that of your "
                f"cluster. Move it to `boreal capacity`, or run it without {option}"
            )
        if not (directory := self.directory):
            container_needs.check(experiment)
            return
        _check_fleet(experiment, directory, option)
        if experiment.cache_bytes:
            raise BadUsage(
                f"{experiment.name} has a `cache-size`, and the lab does not change that of your "
                f"cluster. Move it to `boreal up --cache-size`, or run it without {option}"
            )
        if experiment.settings:
            raise BadUsage(
                f"{experiment.name} has `settings`, and the lab does not change those of your "
                f"cluster. Move them to `boreal settings`, or run it without {option}"
            )

    @contextmanager
    def fixture(self, display: Display) -> Iterator[Fixture]:
        """Yield the function that provides the cluster for each experiment of a series."""
        existing = self.existing
        if existing is None:
            yield partial(_temporary, display=display)
        elif isinstance(existing, Path):
            yield partial(cluster_fixture.existing, existing, display=display)
        else:
            with cluster_fixture.containers(existing, display):
                yield partial(cluster_fixture.in_containers, existing, display=display)


def _check_fleet(experiment: Experiment, directory: Path, option: str) -> None:
    """Raise BadUsage if the fleet of the local cluster in `directory` rules out the experiment."""
    if is_throwaway(directory):
        raise BadUsage(
            f"{directory} is in a throwaway fleet, which does not sync its files, so "
            f"{experiment.name} would prove nothing about durability. Run it without {option}, "
            "or on a fleet of `boreal up`"
        )
    if fleet_of(directory) != directory and (shared := _beyond_instances(experiment)):
        raise BadUsage(
            f"{experiment.name} has `{shared[0]}`, which affects the whole fleet. Run it on "
            "the first cluster; on another one, faults can hit only its instances"
        )


def _beyond_instances(experiment: Experiment) -> list[str]:
    """List the experiment's faults and checks that affect shared processes, such as
    storage nodes.
    """
    actions = [action for trigger in experiment.triggers for action in trigger.choices]
    own = {WRITER, READER, *INSTANCE_NAMES, *CREDENTIAL_FAULTS.values(), *ROUTINE_EVENTS.values()}
    return [
        *(str(it) for it in actions if it.kind in NETWORK_FAULTS or not own.issuperset(it.targets)),
        *filter(experiment.expects, (STORAGE_IS_INTACT,)),
    ]


def _temporary(
    experiment: Experiment, display: Display
) -> AbstractContextManager[Deployment | GlobalDeployment]:
    if experiment.regions:
        return cluster_fixture.temporary_regions(experiment, experiment.regions, display)
    return cluster_fixture.temporary(experiment, display)


def deployment_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that select a cluster to a click command, which receives them as
    `options`.
    """

    @click.option(
        "--against",
        type=AGAINST,
        default="local",
        show_default=True,
        help="Use this kind of deployment. `compose` is the stack that `make compose-up` starts, "
        "and `kubernetes` is by default the cluster that deploy/kind/up.sh starts.",
    )
    @click.option(
        "--data-dir",
        type=click.Path(path_type=Path, file_okay=False),
        help="Use the running local cluster in this directory. All faults are reverted "
        "afterwards.  [default: a temporary cluster for each experiment]",
    )
    @click.option(
        "--cluster",
        metavar="NAME",
        callback=not_empty,
        help="Use this cluster of the fleet in --data-dir, or in the default data directory.",
    )
    @click.option(
        "--context",
        help="With --against kubernetes, use this kubectl context. This requires --endpoint.  "
        f"[default: {KIND_CONTEXT}]",
    )
    @click.option(
        "--endpoint",
        metavar="HOST:PORT",
        help="Give the address of the writer endpoint in the context that --context names.",
    )
    @wraps(command)
    def with_options(**given: Any) -> None:
        options = DeploymentOptions(
            **{each.name: given.pop(each.name) for each in fields(DeploymentOptions)}
        )
        command(options=options, **given)

    return with_options
