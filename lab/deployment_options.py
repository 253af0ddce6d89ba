"""The options of the command that say on which cluster an experiment is run."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, fields
from functools import wraps
from pathlib import Path
from typing import Any

import click

from boreal.errors import BadUsage
from lab import cluster_fixture
from lab.deployments.compose import Compose
from lab.deployments.deployment import Deployment
from lab.deployments.kubernetes import KIND_CONTEXT, KIND_ENDPOINT, Kubernetes
from lab.display import Display
from lab.experiment import Experiment

AGAINST = click.Choice(("local", "compose", "kubernetes"))


@dataclass(frozen=True, slots=True, kw_only=True)
class DeploymentOptions:
    """BadUsage if the options do not go together."""

    against: str
    data_dir: Path | None
    context: str | None
    endpoint: str | None

    def __post_init__(self) -> None:
        if self.data_dir and self.against != "local":
            raise BadUsage(f"--data-dir is for local clusters, not for --against {self.against}")
        given = self.context, self.endpoint
        if any(given) and not (all(given) and self.against == "kubernetes"):
            raise BadUsage("--context and --endpoint go together, and with --against kubernetes")

    @property
    def words(self) -> str:
        """As on a command line, with a space before."""
        given = {each.name.replace("_", "-"): getattr(self, each.name) for each in fields(self)}
        if self.against == "local":
            del given["against"]
        return "".join(f" --{name} {shlex.quote(str(it))}" for name, it in given.items() if it)

    @property
    def there(self) -> Path | Deployment | None:
        """The cluster that is there already; None: each experiment gets a new one."""
        if self.against == "compose":
            return Compose(os.environ.get("COMPOSE_PROJECT_NAME") or "boreal")
        if self.against == "kubernetes":
            return Kubernetes(self.context or KIND_CONTEXT, self.endpoint or KIND_ENDPOINT)
        return self.data_dir and self.data_dir.absolute()

    def deployment(
        self, experiment: Experiment, display: Display
    ) -> AbstractContextManager[Deployment]:
        """Within it the cluster is this experiment's alone."""
        there = self.there
        if there is None:
            return cluster_fixture.temporary(experiment, display)
        if isinstance(there, Path):
            return cluster_fixture.existing(there, experiment, display)
        return cluster_fixture.in_containers(there, experiment)


def deployment_options(command: Callable[..., None]) -> Callable[..., None]:
    """The command gets them as its argument `options`."""

    @click.option(
        "--against",
        type=AGAINST,
        default="local",
        show_default=True,
        help="The others are the clusters of `make compose-up` and deploy/kind/up.sh.",
    )
    @click.option(
        "--data-dir",
        type=click.Path(path_type=Path, file_okay=False),
        help="Use the local cluster there, which must run; it is whole again afterwards.  "
        "[default: a new cluster for each experiment, deleted afterwards]",
    )
    @click.option("--context", help=f"Of kubectl.  [default: {KIND_CONTEXT}]")
    @click.option("--endpoint", metavar="HOST:PORT", help="Of the writer in that context.")
    @wraps(command)
    def with_options(**given: Any) -> None:
        options = DeploymentOptions(
            **{each.name: given.pop(each.name) for each in fields(DeploymentOptions)}
        )
        command(options=options, **given)

    return with_options
