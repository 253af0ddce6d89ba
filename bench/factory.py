"""Builds the systems of a run from their names."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from bench.direct import DirectToWriter
from bench.plan import SystemName
from bench.systems import Boreal, StockAlone, StockQuorum, System
from boreal.engines.postgres.binaries import PostgresBinaries


def make_system(
    name: SystemName, engine: PostgresBinaries, directory: Path, made: Mapping[SystemName, System]
) -> System:
    """Build a system whose data go to `directory`, which must not exist yet.

    `made` are the systems built so far; `boreal-direct` shares the cluster of `boreal`.
    """
    match name:
        case SystemName.BOREAL:
            return Boreal(directory)
        case SystemName.TCP:
            return Boreal(directory, by_tcp=True)
        case SystemName.PAGES_STOPPED:
            return Boreal(directory, pages_stopped=True)
        case SystemName.DIRECT:
            boreal = made.get(SystemName.BOREAL)
            if not isinstance(boreal, Boreal):
                boreal = Boreal(directory)
            return DirectToWriter(boreal)
        case SystemName.QUORUM:
            return StockQuorum(engine, directory)
        case SystemName.ALONE:
            return StockAlone(engine, directory)
