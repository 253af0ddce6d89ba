"""Two temporary regions for a measurement."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.harness import log
from bench.workspace import make_workspace
from boreal.model.regions import DEFAULT_REGION
from lab.deployments import regions_setup
from lab.deployments.regions import GlobalDeployment
from lab.running.cluster_fixture import discard
from lab.spec.regions_spec import RegionsSpec

PRIMARY, SECONDARY = DEFAULT_REGION, "us-east-2"


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The options that all measurements of a global cluster share."""

    engine: str
    round_trip_ms: int
    directory: Path
    """The parent of the temporary directories."""
    results: Path

    def spec(self, readers: int) -> RegionsSpec:
        """Return the spec of the two regions, with `readers` on the secondary."""
        return RegionsSpec(
            primary=PRIMARY,
            secondaries={SECONDARY: readers},
            round_trip_s=self.round_trip_ms / 1000,
        )


@contextmanager
def regions_directory(parent: Path) -> Iterator[Path]:
    """Yield a directory for regions, and afterwards kill their processes and delete it."""
    directory = parent / "regions"
    directory.mkdir(mode=0o711)
    try:
        yield directory
    finally:
        discard(directory)


@contextmanager
def two_regions(setup: Setup) -> Iterator[GlobalDeployment]:
    """Start a temporary global cluster: a primary with a writer, and a secondary with a reader."""
    log(f"starting {PRIMARY} and {SECONDARY}")
    options = (f"--engine={setup.engine}", "--readers=0")
    with (
        make_workspace(setup.directory) as workspace,
        regions_directory(workspace) as directory,
        regions_setup.started(directory, setup.spec(readers=1), options) as deployment,
    ):
        yield deployment
