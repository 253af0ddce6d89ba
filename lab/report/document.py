"""The JSON form of a result. Pure."""

from __future__ import annotations

import json
from dataclasses import asdict, replace

from lab.report.figures import figures
from lab.results.result import Result


def as_json(result: Result) -> str:
    """Serialize a result as JSON, with aggregated `figures` in place of its operations."""
    document = asdict(replace(result, operations=()))
    del document["operations"], document["varying"], document["application_output"]
    if result.recovery is None:
        del document["recovery"]
    if not result.stale_endpoint:
        del document["stale_endpoint"]
    if result.regions is None:
        del document["regions"]
    if not result.capacities_acu:
        del document["capacities_acu"]
    document |= {"holds": result.holds, "figures": asdict(figures(result))}
    return json.dumps(document, indent=1)
