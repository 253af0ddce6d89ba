"""The database engines that a volume can belong to, looked up by name (seam 1).

Services use an engine only through `lookup` and the protocols of `boreal.engines.interface`. Each
member of an engine is imported on first use: the control plane does not load redo, and a storage
node does not load the settings. Resolve a member once per volume, not on a hot path.

A cluster's engine is `POSTGRES` or `MYSQL`. Its volume's engine also tells PostgreSQL's major.

Start reading at `interface.py`.
"""

from __future__ import annotations

from importlib import import_module
from typing import Final, Protocol

from boreal.engines import majors
from boreal.engines.interface import Engine
from boreal.errors import MalformedRequest

POSTGRES: Final = "postgres"
"""The engine of any volume, cluster or request that names none."""
MYSQL: Final = "mysql"

MODULES: Final = {
    **{each.volume_engine: "boreal.engines.postgres.engine" for each in majors.MAJORS.values()},
    MYSQL: "boreal.engines.mysql.engine",
}
"""A volume's engine name to the module that has it in its `ENGINES`."""


class Versioned(Protocol):
    """A cluster's spec, as far as it decides the formats of its volume."""

    @property
    def engine(self) -> str:
        """`POSTGRES`, `MYSQL`, or empty for the former."""

    @property
    def major(self) -> int:
        """PostgreSQL's; 0 for the default, and for MySQL."""


def volume_engine(spec: Versioned) -> str:
    """The engine name of a cluster's volume. BadUsage for an unknown major."""
    if spec.engine in {"", POSTGRES}:
        return majors.numbered(spec.major).volume_engine
    return spec.engine


def lookup(name: str = POSTGRES) -> Engine:
    """Return the engine called `name`; "" means PostgreSQL. MalformedRequest if it is unknown."""
    module = MODULES.get(name or POSTGRES)
    if module is None:
        raise MalformedRequest(
            f"unknown engine {name[:80]!r}: this release of Boreal supports {', '.join(MODULES)}"
        )
    engine: Engine = import_module(module).ENGINES[name or POSTGRES]
    return engine
