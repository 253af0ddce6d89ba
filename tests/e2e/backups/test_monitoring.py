"""Goal: the alerts and the dashboard's panels for backups use metrics that a fleet has.

Method: a real Prometheus scrapes the fleet, whose first cluster is backed up.
"""

from __future__ import annotations

import json

import pytest

from tests.support.prometheus import BACKUP_METRIC, DEPLOY, needed, prometheus
from tests.support.waiting import until

pytestmark = needed


@pytest.mark.long
def test_the_panels_have_data_and_the_alerts_their_metrics(fleet, tmp_path):
    dashboard = json.loads((DEPLOY / "grafana" / "dashboards" / "boreal.json").read_text())
    queries = [each["expr"] for panel in dashboard["panels"] for each in panel.get("targets", [])]
    panels = list(filter(BACKUP_METRIC.search, queries))
    alerted = set(BACKUP_METRIC.findall((DEPLOY / "prometheus" / "alerts.yml").read_text()))
    assert panels
    with prometheus(tmp_path, fleet.directory / "prometheus-targets.json") as running:
        until(lambda: all(map(running.values, panels)), "data in every panel")
        until(lambda: alerted <= set(running.ask("metadata")), f"the metrics {alerted}")
