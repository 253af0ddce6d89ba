"""Goal: the alerts and the dashboard's panels for regions use metrics that linked fleets have.

Method: a real Prometheus scrapes each of the two fleets.
"""

import json

import pytest

from tests.support.prometheus import DEPLOY, REGION_METRIC, needed, prometheus
from tests.support.waiting import until

pytestmark = needed


@pytest.mark.long
def test_the_panels_have_data_and_the_alerts_their_metrics(east, west, tmp_path):
    dashboard = json.loads((DEPLOY / "grafana" / "dashboards" / "boreal.json").read_text())
    queries = [each["expr"] for panel in dashboard["panels"] for each in panel.get("targets", [])]
    panels = [q.replace("$__rate_interval", "10s") for q in filter(REGION_METRIC.search, queries)]
    alerted = set(REGION_METRIC.findall((DEPLOY / "prometheus" / "alerts.yml").read_text()))
    assert panels
    with prometheus(tmp_path, east.directory / "prometheus-targets.json") as running:
        until(lambda: all(map(running.values, [*panels, *alerted])), "data of every metric")
        assert running.values("boreal_cluster_secondary") == [0]
    (tmp_path / "west").mkdir()
    with prometheus(tmp_path / "west", west.directory / "prometheus-targets.json") as running:
        until(lambda: running.values("boreal_cluster_secondary") == [1], "its role")
