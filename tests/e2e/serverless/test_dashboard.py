"""Goal: the dashboard's panels of serverless instances have data.

Method: a real Prometheus scrapes the shared fleet, and evaluates their queries.
"""

import json

import pytest

from tests.support.prometheus import DEPLOY, SERVERLESS_METRIC, needed, prometheus
from tests.support.waiting import until

pytestmark = needed


@pytest.mark.long
def test_the_panels_have_data(fleet, tmp_path):
    dashboard = json.loads((DEPLOY / "grafana" / "dashboards" / "boreal.json").read_text())
    queries = [each["expr"] for panel in dashboard["panels"] for each in panel.get("targets", [])]
    panels = [q.replace("$cluster", ".*") for q in filter(SERVERLESS_METRIC.search, queries)]
    assert panels
    with prometheus(tmp_path, fleet.directory / "prometheus-targets.json") as running:
        until(lambda: all(map(running.values, panels)), "data of every panel")
