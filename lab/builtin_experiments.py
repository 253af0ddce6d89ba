"""Loads an experiment from a file, or a built-in one by name."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from boreal.errors import BadUsage
from boreal.system import user_text
from lab.running import runner
from lab.spec.document import MAX_CHARACTERS, suggestion
from lab.spec.experiment import Experiment, WorkloadSpec, parse
from lab.workloads import KINDS
from lab.workloads.group import workload

_DIRECTORY = Path(__file__).with_name("experiments")
_MAX_BYTES = 4 * MAX_CHARACTERS


def names() -> list[str]:
    """The names of the built-in experiments."""
    return sorted(path.stem for path in _DIRECTORY.glob("*.yaml"))


def text(name: str) -> str:
    """Return the YAML text of a built-in experiment.

    Raises BadUsage if there is none of that name.
    """
    if name not in names():
        raise BadUsage(f"no experiment {name!r} is built in; {suggestion(name, names())}")
    return (_DIRECTORY / f"{name}.yaml").read_text()


def file_text(path: Path) -> str:
    """The YAML text of a user's file."""
    return user_text.read(path, _MAX_BYTES)


def read(name: str, engine: str | None = None) -> Experiment:
    """Load and validate a file or a built-in experiment. Raises BadUsage if it is invalid.

    `engine` replaces the one that the file names.
    """
    path = Path(name)
    if name in names():
        content, source = text(name), name
    elif path.is_file():
        content, source = file_text(path), name
    else:
        raise BadUsage(
            f"{name} is neither a file nor a built-in experiment; {suggestion(path.stem, names())}"
        )
    experiment = parse(content, source, path.stem, runner.VOCABULARY)
    loads = tuple(_with_file_located(load, path.parent) for load in experiment.loads)
    for load in loads:
        workload(load, seed=1)  # validates its options
    experiment = replace(experiment, engine=engine or experiment.engine, loads=loads)
    if experiment.engine and (why := runner.unsupported(experiment, experiment.engine)):
        raise BadUsage(why)
    return experiment


def _with_file_located(load: WorkloadSpec, directory: Path) -> WorkloadSpec:
    """Find a workload's `file`: in the experiment's `directory`, else in the current one."""
    file = load.options.get("file")
    if not isinstance(file, str) or "file" not in KINDS[load.kind].OPTIONS:
        return load
    places = dict.fromkeys((directory / file, Path(file)))
    found = next((path for path in places if path.is_file()), None)
    if found is None:
        tried = " or ".join(dict.fromkeys(str(path.absolute()) for path in places))
        raise BadUsage(f"{load.place}: workload {load.name}: there is no file {tried}")
    return replace(load, options={**load.options, "file": str(found)})
