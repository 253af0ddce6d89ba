"""Goal: a proxy outlives the AWS API, is visible to its operator, and ends with its deletion.

Method: one proxy of the suite's fleet, with a client in a transaction while the AWS API is killed.
"""

from __future__ import annotations

import json
import urllib.request
from contextlib import closing

import psycopg
import pytest

from boreal.client.aws import AwsClient
from boreal.local.process_record import ended
from boreal.operations.aws import environment
from boreal_console import proxies
from tests.support.aws_account import Account
from tests.support.proxies import running_proxy
from tests.support.waiting import TIMEOUT_S, until

READERS = 1


def _scraped(cluster):
    """What Prometheus gets of the AWS API; None if that is no target."""
    for target in json.loads((cluster.directory / "prometheus-targets.json").read_text()):
        if target["labels"]["component"] == "aws":
            url = f"http://{target['targets'][0]}/metrics"
            with urllib.request.urlopen(url, timeout=TIMEOUT_S) as answer:
                return answer.read().decode()
    return None


@pytest.mark.long
def test_a_proxy_outlives_the_aws_api_and_ends_with_its_deletion(cluster):
    account, password = Account(cluster.boreal("aws-env")), cluster.config.fleet.master_password
    with running_proxy(account, "POSTGRESQL", {"boreal": password}, name="lasting") as proxy:
        dsn = f"postgresql://boreal:{password}@{proxy.host}/postgres?sslmode=require"
        (shown,) = cluster.status()["proxies"]
        assert (shown["identifier"], shown["process"]) == ("lasting", "running")
        assert f"{proxy.host}:5432" in cluster.boreal("status")
        with closing(AwsClient(environment(cluster.config))) as aws:
            assert proxy.host in repr(proxies.cards(aws, cluster.entry().spec))

        with psycopg.connect(dsn, sslnegotiation="direct") as client:
            transaction = client.execute("select txid_current()").fetchone()
            cluster.boreal("kill", "aws")
            psycopg.connect(dsn, max_protocol_version="3.2").close()
            cluster.boreal("aws-env")
            proxy.await_health("AVAILABLE")
            proxy.modify(Auth=[{**proxy.auth[0], "IAMAuth": "REQUIRED"}])
            token = proxy.rds.generate_db_auth_token(proxy.host, 5432, "boreal")
            psycopg.connect(dsn, password=token).close()
            assert client.execute("select txid_current()").fetchone() == transaction
            sample = 'boreal_proxy_clients{endpoint="default",proxy="lasting"} 1.0'
            until(lambda: sample in _scraped(cluster), sample)

    until(lambda: ended(shown["pid"]), "the proxy's end")
    assert (cluster.status()["proxies"], _scraped(cluster)) == ([], None)
