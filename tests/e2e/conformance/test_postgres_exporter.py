"""Prometheus's postgres_exporter fails as on Aurora, and with the opt-out not at all.

Its users report two errors from Aurora, in issues 1273 and 1309 of its repository.
"""

import re
import subprocess
from urllib.request import urlopen

import pytest
from psycopg.conninfo import make_conninfo

from boreal.local.ports import accepts
from tests.e2e.conformance.clusters import DATABASE, MASTER, PASSWORD
from tests.support.debian_packages import unpack
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def exporter(tmp_path_factory):
    root = tmp_path_factory.mktemp("exporter") / "debian"
    unpack(["prometheus-postgres-exporter"], root)
    return root / "usr/bin/prometheus-postgres-exporter"


def _scrape(exporter, cluster, endpoint):
    """The metrics of one scrape, and the error of each collector that failed."""
    (port,) = free_ports(1)
    place = {"host": cluster.described[endpoint], "port": cluster.described["Port"]}
    dsn = make_conninfo(**place, user=MASTER, password=PASSWORD, dbname=DATABASE, sslmode="require")
    command = [exporter, f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen(
        command, env={"DATA_SOURCE_NAME": dsn}, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            until(lambda: accepts(port), "the exporter")
            with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as response:
                metrics = response.read().decode()
        finally:
            process.terminate()
        log = process.stderr.read()
    return metrics, dict(re.findall(r'"collector failed" name=(\w+) .*err="pq: (.*)"', log))


def test_with_the_opt_out_no_collector_fails(exporter, plain):
    metrics, errors = _scrape(exporter, plain, "Endpoint")
    assert errors == {}
    assert "\npg_up 1\n" in metrics
    assert "\npg_exporter_last_scrape_error 0\n" in metrics


@pytest.mark.parametrize("endpoint", ["Endpoint", "ReaderEndpoint"])
def test_those_collectors_fail_that_fail_on_aurora(exporter, aurora, endpoint):
    metrics, errors = _scrape(exporter, aurora, endpoint)
    assert errors.keys() == {"wal", "replication"}
    assert all("is currently not supported for Aurora" in each for each in errors.values())
    assert "\npg_up 1\n" in metrics
    assert "\npg_exporter_last_scrape_error 0\n" in metrics
