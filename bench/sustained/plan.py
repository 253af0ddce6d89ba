"""The phases of a sustained run, and their lengths. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from boreal.engines import MYSQL, POSTGRES, majors
from boreal.errors import BadUsage

SCALE_BYTES = 15 * 2**20
"""The size of pgbench's tables and indexes per unit of scale."""
SCALE, CLIENTS, READERS, SLICE_S = 70, 16, 2, 20
LOOKUPS_PER_S = 100
"""The rate of lookups on each reader."""
GIN_INSERTS_PER_S = 500
LIGHT_WRITES_PER_S, LIGHT_LOOKUPS_PER_S = 200, 20
"""The load of the phase `many-readers`, which leaves two cores room. Lookups are per reader."""
MANY_READERS = (6, 15)
"""The numbers of readers that the phase `many-readers` compares.

Stock always has six standbys, so both systems add nine.
"""


class Phase(StrEnum):
    """The phases, in the order in which they run."""

    WRITES = "writes"
    NEW_READERS = "new-readers"
    WARM_READERS = "warm-readers"
    GIN = "gin"
    MANY_READERS = "many-readers"
    TCP = "tcp"
    SMALL_CACHE = "small-cache"
    """Writes with a cache smaller than the data. Later phases would inherit the small cache."""
    IO = "io"
    """Writes with default checkpoints and garbage collection. It must therefore run alone."""
    ENCRYPTED = "encrypted"
    """Writes to an encrypted cluster. It runs alone, because its baseline is a plain cluster."""

    @property
    def has_readers(self) -> bool:
        return self in (Phase.NEW_READERS, Phase.WARM_READERS, Phase.GIN, Phase.MANY_READERS)

    @property
    def fixed_writes_per_s(self) -> int | None:
        """The rate at which the clients write; None if they write as fast as they can."""
        return {Phase.GIN: GIN_INSERTS_PER_S, Phase.MANY_READERS: LIGHT_WRITES_PER_S}.get(self)


_ALONE = frozenset((Phase.IO, Phase.ENCRYPTED))
_ON_REQUEST = _ALONE | {Phase.MANY_READERS}

_DEFAULT_S: Mapping[str, Mapping[Phase, int]] = {
    POSTGRES: {
        **dict.fromkeys(Phase, 40),
        Phase.WRITES: 200,
        Phase.NEW_READERS: 100,
        Phase.GIN: 20,
        Phase.IO: 600,
    },
    MYSQL: {
        **{phase: 40 for phase in Phase if not phase.fixed_writes_per_s},
        Phase.WRITES: 140,
        Phase.IO: 600,
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """A phase with one number of clients and of readers."""

    phase: Phase
    clients: int
    readers: int
    seconds: int
    """The time that each system spends under load."""
    slices: int

    @property
    def has_goals(self) -> bool:
        """Whether the step has the numbers of clients and readers for which goals are stated."""
        if self.phase is Phase.ENCRYPTED:
            return self.clients in (1, CLIENTS)
        return self.clients == CLIENTS and self.readers in (0, READERS)

    def __str__(self) -> str:
        is_usual = self.has_goals and self.clients == CLIENTS
        numbers = "" if is_usual else f" ({self.clients} clients, {self.readers} readers)"
        return f"{self.phase}{numbers}"


@dataclass(frozen=True, slots=True, kw_only=True)
class SustainedPlan:
    """The engine, data size and steps of one benchmark run, which loads its data once."""

    engine: str
    size_bytes: int
    steps: tuple[Step, ...]
    stock: bool = True
    """Whether the baseline is measured too."""
    major: int = majors.stored(majors.DEFAULT)
    """PostgreSQL's major version, as in `ClusterSpec.major`."""

    @property
    def measures_io(self) -> bool:
        """Whether checkpoints and garbage collection come at their default intervals."""
        return self.steps[0].phase is Phase.IO

    @property
    def is_encrypted(self) -> bool:
        """Whether the run compares an encrypted cluster with a plain one."""
        return self.steps[0].phase is Phase.ENCRYPTED


def parse_phase(word: str) -> tuple[Phase, int | None]:
    """Parse `NAME` or `NAME=SECONDS` into a phase and its length. ValueError if malformed."""
    name, equals, seconds = word.partition("=")
    if name not in tuple(Phase):
        raise ValueError(f"{name!r} is not one of {', '.join(Phase)}")
    if equals and not (seconds.isdecimal() and int(seconds)):
        raise ValueError(f"{word!r}: give the length in whole seconds, as in {name}=60")
    return Phase(name), int(seconds) if equals else None


def plan_steps(
    engine: str,
    phases: Mapping[Phase, int | None],
    *,
    clients: Sequence[int] | None = None,
    readers: Sequence[int] | None = None,
    slice_s: int | None = None,
    rounds: int | None = None,
) -> Iterator[Step]:
    """The steps of `phases`, or of the usual ones if that is empty. BadUsage if they cannot run.

    A phase without a length lasts for `rounds` slices, or else for its default.
    """
    defaults, slice_s = _DEFAULT_S[engine], slice_s or SLICE_S
    if lacking := phases.keys() - defaults.keys():
        raise BadUsage(f"{engine} has no phase {min(lacking)}; choose from {', '.join(defaults)}")
    if (alone := _ALONE & phases.keys()) and len(phases) > 1:
        raise BadUsage(f"the phase {min(alone)} needs other settings than the rest; run it alone")
    wanted = phases or defaults.keys() - _ON_REQUEST
    for phase in (each for each in defaults if each in wanted):
        seconds = phases.get(phase) or (rounds or 0) * slice_s or defaults[phase]
        usual_readers = MANY_READERS if phase is Phase.MANY_READERS else (READERS,)
        usual_clients = (1, CLIENTS) if phase is Phase.ENCRYPTED else (CLIENTS,)
        for reader_count in (readers or usual_readers) if phase.has_readers else (0,):
            for client_count in clients or usual_clients:
                yield Step(
                    phase=phase,
                    clients=client_count,
                    readers=reader_count,
                    seconds=seconds,
                    slices=math.ceil(seconds / slice_s),
                )
