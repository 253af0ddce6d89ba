"""Goal: beside moto, each service goes to its owner, roles work on both sides, and SNS reaches SQS.

Method: a real `moto_server` on loopback. The clients have only the variables of `boreal aws-env`.
"""

from __future__ import annotations

import io
import json
import zipfile
from functools import partial

import boto3
import pytest
from botocore.exceptions import ClientError

from boreal.local.ports import free_ports
from tests.support.aws_account import Account
from tests.support.moto import moto
from tests.support.waiting import until

_TRUST = {"Action": "sts:AssumeRole", "Principal": {"Service": "lambda.amazonaws.com"}}
_DECRYPT = {
    "Action": "kms:Decrypt",
    "Resource": "*",
    "Condition": {"StringEquals": {"kms:ViaService": "secretsmanager.us-west-2.amazonaws.com"}},
}


@pytest.fixture
def port():
    return free_ports(1)[0]


@pytest.fixture
def client(cluster, port, monkeypatch):
    """Makes clients as an application does. Both of their endpoints are on loopback."""
    exports = cluster.boreal("aws-env", f"--others=http://127.0.0.1:{port}/")
    for name, value in Account(exports).variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")

    def make(service):
        made = boto3.Session().client(service)
        assert made.meta.endpoint_url.startswith("http://127.0.0.1:")
        return made

    yield make
    assert f":{port}" not in cluster.boreal("aws-env", "--others=")


def allowing(statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


@pytest.mark.long
def test_a_role_serves_a_function_also_if_it_is_older_than_the_emulator(cluster, client, port):
    iam, named, code = client("iam"), {"RoleName": "Worker"}, io.BytesIO()
    zipfile.ZipFile(code, "w").close()
    assert "only a host" in cluster.boreal("aws-env", "--others=http://a/b", check=False)
    role = iam.create_role(**named, AssumeRolePolicyDocument=allowing(_TRUST))["Role"]["Arn"]
    managed = "arn:aws:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"
    iam.attach_role_policy(**named, PolicyArn=managed)
    iam.put_role_policy(**named, PolicyName="keys", PolicyDocument=allowing(_DECRYPT))
    create_function = partial(
        client("lambda").create_function,
        Role=role,
        Runtime="python3.12",
        Handler="f.f",
        Code={"ZipFile": code.getvalue()},
    )
    with moto(port):
        assert client("rds").describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
        with pytest.raises(ClientError, match="role"):
            create_function(FunctionName="early")
        for name in ("first", "second"):
            iam.get_role(**named)
            assert create_function(FunctionName=name)["Role"] == role
        iam.detach_role_policy(**named, PolicyArn=managed)
        iam.delete_role_policy(**named, PolicyName="keys")
        iam.delete_role(**named)
        with pytest.raises(ClientError, match="role"):
            create_function(FunctionName="late")


def test_a_topic_delivers_to_queues(client, port):
    def received(queue):
        asked = {"QueueUrl": queue, "MessageAttributeNames": ["All"], "WaitTimeSeconds": 1}
        return until(lambda: sqs.receive_message(**asked).get("Messages"), "a message")[0]

    sns, sqs = client("sns"), client("sqs")
    topic = sns.create_topic(Name="orders")["TopicArn"]
    subscribe = partial(sns.subscribe, TopicArn=topic, Protocol="sqs")
    with pytest.raises(ClientError, match="ARN of a standard SQS queue"):
        subscribe(Endpoint="http://127.0.0.1/queue")
    with moto(port):
        queues = {raw: sqs.create_queue(QueueName=raw)["QueueUrl"] for raw in ("false", "true")}
        for raw, url in queues.items():
            found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
            subscribe(
                Endpoint=found["Attributes"]["QueueArn"], Attributes={"RawMessageDelivery": raw}
            )
        attributes = {"key": {"DataType": "Binary", "BinaryValue": b"\xff"}}
        sns.publish(TopicArn=topic, Message="ü & <b>", MessageAttributes=attributes)

        wrapped, raw = json.loads(received(queues["false"])["Body"]), received(queues["true"])
    assert (wrapped["TopicArn"], wrapped["Message"]) == (topic, "ü & <b>")
    assert (raw["Body"], raw["MessageAttributes"]) == ("ü & <b>", attributes)
    listed = sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
    assert [each["Protocol"] for each in listed] == ["sqs", "sqs"]
    sns.delete_topic(TopicArn=topic)
