"""Goal: the AWS API's own requests, to subscribers and to the emulator, ignore the user's proxy."""

import asyncio
import socket

import pytest

from aws_api.emulator import Emulator, EmulatorRefusal


@pytest.fixture(autouse=True)
def dead_proxy(notifying, monkeypatch):
    """A proxy that refuses connections. The test's own client of SNS is made before it is set."""
    assert notifying.sns.list_topics()["Topics"] == []
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{unused.getsockname()[1]}")
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        yield


def test_a_subscriber_is_reached_directly(notifying, subscriber):
    subscriber.confirms = False
    topic = notifying.sns.create_topic(Name="alerts")["TopicArn"]
    notifying.sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=subscriber.url)
    assert subscriber.wait(1, "SubscriptionConfirmation")


def test_the_emulator_is_reached_directly(notifying):
    emulator = Emulator(lambda: f"http://127.0.0.1:{notifying.port}")  # it has no Lambda
    with pytest.raises(EmulatorRefusal):
        asyncio.run(emulator.call("lambda", "us-west-2", "Invoke", {"FunctionName": "f"}))
