"""Goal: SNS confirms subscribers, and delivers signed messages in order, with bounded retries.

Method: boto3 calls the real server, which posts to real HTTP subscribers on the loopback interface.
Refused addresses, delivery policies and the bounds of queues are checked without a connection.
"""

import json
import socket
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest
from cryptography.exceptions import InvalidSignature

from aws_api.sns import attributes, delivery_policy, endpoints, publishing, queues
from aws_api.sns.messages import Message
from aws_api.sns.model import TOKEN_LIFETIME_S
from aws_api.wire.errors import AwsError
from tests.support.aws_api.notifying import refused
from tests.support.sns_subscriber import Subscriber, get, verify
from tests.support.waiting import until


def retries(**fields):
    return json.dumps({"healthyRetryPolicy": fields})


def texts(requests):
    return [each.document["Message"] for each in requests]


def status_of(url):
    try:
        get(url)
    except HTTPError as error:
        error.close()
        return error.code
    return 200


def test_only_the_token_confirms_a_subscription(notifying, subscriber):
    sns, subscriber.confirms = notifying.sns, False
    topic = sns.create_topic(Name="alerts")["TopicArn"]
    asked = {"TopicArn": topic, "Protocol": "http", "Endpoint": subscriber.url}
    assert sns.subscribe(**asked)["SubscriptionArn"] == "pending confirmation"
    request = subscriber.wait(1, "SubscriptionConfirmation")[0].document
    verify(request)
    sns.publish(TopicArn=topic, Message="too early")
    assert status_of(request["SubscribeURL"] + "0") == 400
    assert status_of(request["SubscribeURL"] + "&AuthenticateOnUnsubscribe=true") == 403
    assert status_of(request["SubscribeURL"].replace("ConfirmSubscription", "DeleteTopic")) == 403
    (listed,) = sns.list_subscriptions()["Subscriptions"]
    assert listed["SubscriptionArn"] == "PendingConfirmation"

    arn = sns.confirm_subscription(
        TopicArn=topic, Token=request["Token"], AuthenticateOnUnsubscribe="true"
    )["SubscriptionArn"]
    assert sns.subscribe(**asked)["SubscriptionArn"] == arn
    sns.publish(TopicArn=topic, Message="now")
    (sent,) = subscriber.wait(1)
    assert sent.document["Message"] == "now"
    assert status_of(sent.document["UnsubscribeURL"]) == 403

    sns.subscribe(**{**asked, "Endpoint": subscriber.url.replace("//", "//me:secret@")})
    other = subscriber.wait(2, "SubscriptionConfirmation")[1]
    assert other.headers["authorization"] == "Basic bWU6c2VjcmV0"
    assert "secret" not in str(sns.list_subscriptions())
    notifying.now += TOKEN_LIFETIME_S + 1
    assert status_of(other.document["SubscribeURL"]) == 400
    assert len(sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]) == 1


def test_messages_are_signed_or_raw_and_their_link_unsubscribes(notifying, subscriber, topic):
    sns = notifying.sns
    for count, version in enumerate("12", 1):
        sns.set_topic_attributes(
            TopicArn=topic, AttributeName="SignatureVersion", AttributeValue=version
        )
        published = sns.publish(
            TopicArn=topic,
            Subject="Grüße",
            Message=json.dumps({"default": "no", "http": "ü\n<b>"}),
            MessageStructure="json",
            MessageAttributes={"key": {"DataType": "Binary", "BinaryValue": b"\xff"}},
        )
        sent = subscriber.wait(count)[-1]
        document = sent.document
        assert (document["Message"], document["SignatureVersion"]) == ("ü\n<b>", version)
        assert document["MessageAttributes"] == {"key": {"Type": "Binary", "Value": "/w=="}}
        assert (
            sent.headers["x-amz-sns-message-id"] == document["MessageId"] == published["MessageId"]
        )
        verify(document)
        with pytest.raises(InvalidSignature):
            verify({**document, "Subject": "forged"})

    arn = sent.headers["x-amz-sns-subscription-arn"]
    sns.set_subscription_attributes(
        SubscriptionArn=arn, AttributeName="RawMessageDelivery", AttributeValue="true"
    )
    entries = [{"Id": "good", "Message": "as is"}, {"Id": "empty", "Message": ""}]
    (failed,) = sns.publish_batch(TopicArn=topic, PublishBatchRequestEntries=entries)["Failed"]
    raw = subscriber.wait(3)[-1]
    assert (failed["Id"], raw.body, raw.headers["x-amz-sns-rawdelivery"]) == (
        "empty",
        b"as is",
        "true",
    )

    get(document["UnsubscribeURL"])
    undo = subscriber.wait(1, "UnsubscribeConfirmation")[0].document
    verify(undo)
    sns.publish(TopicArn=topic, Message="missed")
    get(undo["SubscribeURL"])
    sns.publish(TopicArn=topic, Message="again")
    assert subscriber.wait(4)[-1].body == b"again"


def test_retries_are_bounded_and_keep_the_order(notifying, subscriber):
    sns = notifying.sns
    topic = sns.create_topic(Name="alerts")["TopicArn"]
    subscriber.subscribe(sns, topic, DeliveryPolicy=retries(numRetries=2, numNoDelayRetries=2))
    subscriber.statuses += [500, 429, 200, 503, 503, 503, 404, 307]
    for text in "abcde":
        sns.publish(TopicArn=topic, Message=text)
    notifying.drain()
    assert "".join(texts(subscriber.requests())) == "aaabbbcde"


def test_a_silent_subscriber_delays_no_other_and_is_served_after_a_restart(
    notifying, subscriber, topic
):
    with Subscriber() as silent:
        silent.subscribe(notifying.sns, topic)
        silent.answering.clear()
        for text in "abc":
            notifying.sns.publish(TopicArn=topic, Message=text)
        assert texts(subscriber.wait(3)) == list("abc")
        assert texts(silent.wait(1)) == ["a"]
        until(lambda: len(notifying.run(notifying.file.run(queues.waiting))) == 1)
        notifying.public_url = "https://aws.example:7300/"
        notifying.restart()
        silent.answering.set()
        notifying.drain()
        assert texts(silent.requests()) == list("aabc")
        assert len({each.document["MessageId"] for each in silent.requests()}) == 3
    assert len(subscriber.requests()) == 3
    before, after = (
        each.requests()[-1].document["SigningCertURL"] for each in (subscriber, silent)
    )
    assert after == f"https://aws.example:7300/{before.rpartition('/')[2]}"


def test_topics_with_their_attributes_and_tags(notifying, subscriber, topic):
    sns = notifying.sns
    assert sns.create_topic(Name="alerts")["TopicArn"] == topic
    with refused("InvalidParameter", "different attributes"):
        sns.create_topic(Name="alerts", Attributes={"DisplayName": "Other"})
    with refused("InvalidParameter", "FIFO"):
        sns.create_topic(Name="alerts.fifo")
    found = sns.get_topic_attributes(TopicArn=topic)["Attributes"]
    assert found["SubscriptionsConfirmed"] == "1"
    sns.set_topic_attributes(TopicArn=topic, AttributeName="Policy", AttributeValue=found["Policy"])
    sns.tag_resource(ResourceArn=topic, Tags=[{"Key": key, "Value": "1"} for key in "ab"])
    sns.untag_resource(ResourceArn=topic, TagKeys=["a"])
    assert sns.list_tags_for_resource(ResourceArn=topic)["Tags"] == [{"Key": "b", "Value": "1"}]

    subscriber.statuses += [500] * 10
    sns.publish(TopicArn=topic, Message="never accepted")
    sns.delete_topic(TopicArn=topic)
    assert notifying.run(notifying.file.run(queues.waiting)) == []
    assert sns.list_topics()["Topics"] == sns.list_subscriptions()["Subscriptions"] == []
    with refused("NotFound"):
        sns.publish(TopicArn=topic, Message="gone")


def test_a_full_queue_drops_only_its_own_oldest_messages(notifying, monkeypatch):
    monkeypatch.setattr(queues, "MAX_MESSAGES", 3)
    monkeypatch.setattr(queues, "MAX_BYTES", 10_000)

    def fill(db):
        small = [("many", Message(text=text, at=0)) for text in "abcde"]
        large = [("large", Message(text=text * 4000, at=0)) for text in "xyz"]
        dropped = queues.append(db, [*small, *large])
        return dropped, [queues.first(db, name).message.text[0] for name in ("many", "large")]

    assert notifying.run(notifying.file.run(fill)) == ({"many": 2, "large": 1}, ["c", "y"])


@pytest.mark.parametrize(
    "host",
    [
        "169.254.0.1",
        "0xa9fe0001",
        "2851995649",
        "[fe80::1%25lo]",
        "[::ffff:169.254.0.1]",
        "224.0.0.9",
    ],
)
def test_link_local_and_multicast_urls_are_refused(host):
    with pytest.raises(AwsError, match="link-local"):
        endpoints.check("http", f"http://{host}/hook")


def test_no_socket_is_made_for_a_name_that_resolves_to_a_refused_address(monkeypatch):
    fake = SimpleNamespace(inet_aton=socket.inet_aton, socket=lambda *_: "a fake socket")
    monkeypatch.setattr(endpoints, "socket", fake)
    tcp = (socket.AF_INET, socket.SOCK_STREAM, 0, "")
    assert endpoints.open_socket((*tcp, ("127.0.0.1", 80))) == "a fake socket"
    with pytest.raises(PermissionError, match="link-local"):
        endpoints.open_socket((*tcp, ("169.254.0.1", 80)))


def test_what_cannot_be_honoured_is_refused():
    for protocol, endpoint in [
        ("email", "me@example.com"),
        ("https", "http://localhost/"),
        ("http", "http://"),
        ("http", "http://localhost:port/"),
        ("http", "http://localhost/\r\nHeader:1"),
    ]:
        with pytest.raises(AwsError, match="Invalid parameter"):
            endpoints.check(protocol, endpoint)
    for checks, name, value in [
        (attributes.TOPIC, "KmsMasterKeyId", "alias/aws/sns"),
        (attributes.TOPIC, "Owner", "1"),
        (attributes.TOPIC, "Policy", '{"Statement": [{"Effect": "Deny"}]}'),
        (attributes.TOPIC, "Policy", "[" * 20_000),
        (attributes.TOPIC, "DeliveryPolicy", '{"http": []}'),
        (attributes.SUBSCRIPTION, "FilterPolicy", '{"kind": ["a"]}'),
        (attributes.SUBSCRIPTION, "DeliveryPolicy", retries(numRetries=101)),
        (attributes.SUBSCRIPTION, "DeliveryPolicy", retries(numRetries=5, maxDelayTarget=3600)),
        (attributes.SUBSCRIPTION, "DeliveryPolicy", retries(numNoDelayRetries=4)),
        (attributes.SUBSCRIPTION, "DeliveryPolicy", '{"requestPolicy": {"headerContentType": 1}}'),
    ]:
        with pytest.raises(AwsError, match=name):
            attributes.changed(checks, {}, {name: value})
    for given in [
        {"Message": "ü" * (publishing.MAX_BYTES // 2 + 1)},
        {"Subject": "two\nlines"},
        {"PhoneNumber": "+15550100"},
        {"MessageStructure": "json", "Message": '["default"]'},
        {"MessageStructure": "json", "Message": '{"default": "\\ud800"}'},
        {"MessageAttributes": {"n": {"DataType": "Number", "StringValue": "one"}}},
    ]:
        with pytest.raises(AwsError, match="Invalid parameter"):
            publishing.message_of({"Message": "text", **given}, 0)


def test_delays_follow_the_delivery_policy():
    assert delivery_policy.resolve("", "").delays_s == (1, 2, 4, 8, 16, 32, 60, 60, 60, 60)
    own = retries(
        minDelayTarget=2,
        maxDelayTarget=10,
        numRetries=6,
        numNoDelayRetries=1,
        numMinDelayRetries=1,
        numMaxDelayRetries=1,
    )
    inherited = {
        "defaultHealthyRetryPolicy": {"numRetries": 1},
        "defaultThrottlePolicy": {"maxReceivesPerSecond": 4},
    }
    policy = delivery_policy.resolve(json.dumps({"http": inherited}), own)
    assert (policy.delays_s, policy.interval_s) == ((0, 2, 2, 6, 10, 10), 0.25)
    fixed = json.dumps({"http": {**inherited, "disableSubscriptionOverrides": True}})
    assert delivery_policy.resolve(fixed, own).delays_s == (20,)
