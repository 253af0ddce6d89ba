"""Services of the AWS API on an in-memory control plane."""

import pytest

from tests.support.aws_api.fake_control import FakeRds
from tests.support.aws_api.notifying import NotifyingService
from tests.support.sns_subscriber import Subscriber


@pytest.fixture
def rds(tmp_path):
    service = FakeRds(tmp_path)
    yield service
    service.records.close()


@pytest.fixture
def notifying(tmp_path):
    service = NotifyingService(tmp_path)
    service.start()
    with service.clients:
        yield service
    service.stop()


@pytest.fixture
def subscriber():
    with Subscriber() as running:
        yield running


@pytest.fixture
def topic(notifying, subscriber):
    """The ARN of a topic that `subscriber` gets."""
    arn = notifying.sns.create_topic(Name="alerts")["TopicArn"]
    subscriber.subscribe(notifying.sns, arn)
    return arn
