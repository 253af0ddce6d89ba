"""Goal: a program under `boreal exec` is told its private endpoints, and nothing else changes."""

import json

import pytest

from aws_api.rehearsal_addresses import Redirection
from boreal.model.rehearsal_mark import RehearsalMark, mark_in
from boreal.system import private_ports

SHOP = Redirection(
    identifier="shop",
    usual_port=5432,
    hosts={("127.0.0.1", 5432): "writer", ("127.0.16.128", 5432): "reader"},
    names={"writer": "writer", "reader": "reader"},
    port=7000,
)


def _secret(value):
    text = value if isinstance(value, str) else json.dumps(value)
    changed = SHOP.apply({"SecretString": text})["SecretString"]
    return changed if isinstance(value, str) else json.loads(changed)


def test_only_the_rehearsed_cluster_is_described_otherwise():
    shop = {"Endpoint": "127.0.0.1", "ReaderEndpoint": "127.0.16.128", "Port": 5432}
    other = {**shop, "Port": 5433}
    assert SHOP.apply({"DBClusters": [shop, other]})["DBClusters"] == [
        {"Endpoint": "writer", "ReaderEndpoint": "reader", "Port": 7000},
        other,
    ]
    listed = {"EndpointType": "WRITER", "Endpoint": "127.0.0.1"}
    assert SHOP.apply({**listed, "DBClusterIdentifier": "shop"})["Endpoint"] == "writer"
    assert SHOP.apply({**listed, "DBClusterIdentifier": "main"})["Endpoint"] == "127.0.0.1"


@pytest.mark.parametrize(
    ("stored", "told"),
    [
        ({"host": "127.0.0.1", "port": 5432}, {"host": "writer", "port": 7000}),
        ({"PGHOST": "127.0.0.1", "PGPORT": "5432"}, {"PGHOST": "writer", "PGPORT": "7000"}),
        ({"host": "reader", "port": 6999}, {"host": "reader", "port": 7000}),
        ("postgresql://u:p@127.0.0.1:5432/d", "postgresql://u:p@writer:7000/d"),
        ({"url": "jdbc:mysql://127.0.0.1:5432/d"}, {"url": "jdbc:mysql://writer:7000/d"}),
        (
            {"db_host": "127.0.0.1", "db_port": 5432, "mq_host": "127.0.0.1", "mq_port": 1},
            {"db_host": "writer", "db_port": 7000, "mq_host": "127.0.0.1", "mq_port": 1},
        ),
    ],
)
def test_an_address_in_a_secret_is_replaced(stored, told):
    assert _secret(stored) == told


@pytest.mark.parametrize(
    "text", ['{"host":"127.0.0.1",  "port":54321}', "127.0.0.1:54321", '{"host":"127.0.0.1"}', "[1"]
)
def test_any_other_secret_keeps_its_text(text):
    assert _secret(text) == text


def test_the_mark_survives_a_user_agent():
    mark = RehearsalMark(uid="a" * 32, port=65535, addresses=False)
    assert len(str(mark)) <= 50
    assert mark_in(f"Boto3/1.40 app/{mark} Botocore/1.40") == mark
    assert mark_in("Boto3/1.40 app/shop") is None


def test_tokens_are_valid_only_for_private_ports_in_use(tmp_path):
    usual = ("127.0.0.1:5432", "a.name")
    assert private_ports.addresses(tmp_path / "none", usual) == []
    private_ports.record(tmp_path, 7000, lambda _: False)
    private_ports.record(tmp_path, 7001, lambda port: port == 7000)
    assert private_ports.addresses(tmp_path, usual) == ["127.0.0.1:7001"]
