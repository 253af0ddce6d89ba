"""Reads an application's session counts from the metrics of its private endpoints."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Final

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from boreal.names import HOST
from boreal.recovery.evidence import Symptoms

_TIMEOUT_S: Final = 5.0


def scrape(port: int, timeout_s: float = _TIMEOUT_S) -> list[Sample]:
    """Return the samples of a local process's metrics; none if it does not answer."""
    try:
        with closing(HTTPConnection(HOST, port, timeout=timeout_s)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return [each for family in text_string_to_metric_families(text) for each in family.samples]
    except OSError, HTTPException, ValueError:
        return []


def symptoms_of(samples: Sequence[Sample]) -> Symptoms | None:
    """Return the session counts in the private endpoints' metrics; None if there are no samples."""
    if not samples:
        return None

    def total(name: str) -> int:
        return int(sum(x.value for x in samples if x.name == f"boreal_endpoint_{name}"))

    opened = (x for x in samples if x.name == "boreal_endpoint_instance_sessions_total")
    return Symptoms(
        connections=total("connections_total"),
        reader_connections=total("reader_uses_total"),
        stale_sessions=total("stale_sessions"),
        silent_sessions=total("silent_sessions"),
        held_silent_sessions=total("held_silent_sessions"),
        writer_sessions=total("writer_sessions"),
        opened={each.labels["instance_name"]: int(each.value) for each in opened},
    )
