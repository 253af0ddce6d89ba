"""Further addresses of a local cluster, each of which leads to some of its instances.

AWS's API writes them into a file in the cluster's directory. The endpoints read it for each
connection that comes there, so a change holds from the next one on.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.files import write_atomic

FILE: Final = "custom-endpoints.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Some instances, while they have one of some roles."""

    instances: tuple[str, ...] = ()
    as_writer: bool = True
    as_reader: bool = True

    def has(self, instance: str, *, writer: bool) -> bool:
        """Whether it is one of them."""
        return instance in self.instances and (self.as_writer if writer else self.as_reader)


def write_selections(data_dir: Path, by_host: Mapping[str, Selection]) -> None:
    """Replace all of them."""
    said = {host: asdict(each) for host, each in by_host.items()}
    write_atomic(data_dir / FILE, json.dumps(said) + "\n")


def read_selection(data_dir: Path, host: str) -> Selection:
    """Of nobody, if there is no such endpoint. BadUsage if the file cannot be read."""
    try:
        said = json.loads((data_dir / FILE).read_text())[host]
        return Selection(**{**said, "instances": tuple(said["instances"])})
    except (FileNotFoundError, KeyError):
        return Selection()
    except (OSError, ValueError, TypeError) as error:
        raise BadUsage(f"{data_dir / FILE} names no endpoints: {error}") from error
