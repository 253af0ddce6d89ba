"""The service `sns`: dispatch, topics, Publish, and the requests that need no signature."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qsl
from uuid import uuid4

from aws_api import tags
from aws_api.names import ACCOUNT
from aws_api.paging import page
from aws_api.records import Records
from aws_api.sns import attributes, delivery_policy, publishing, signing
from aws_api.sns.model import Status, Topic, find_topic, invalid, topic_arn
from aws_api.sns.outbox import Outbox
from aws_api.sns.subscriptions import Parameters, Result, Subscriptions
from aws_api.wire import responses
from aws_api.wire.errors import AwsError
from aws_api.wire.message import Request, Response
from aws_api.wire.model import service
from aws_api.wire.requests import parse
from aws_api.wire.signature import Caller
from boreal.errors import NotNow

Operation = Callable[[Parameters], Awaitable[Result]]

MAX_TOPICS: Final = 100
_MAX_BATCH: Final = 10
_MAX_UNSIGNED_BYTES: Final = 4096
_TOPIC_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,256}")
_ENTRY_ID: Final = re.compile(r"[A-Za-z0-9_-]{1,80}")
_TOO_MANY_TAGS: Final = "TagLimitExceededException"


class Sns:
    """The handler of SNS's calls."""

    def __init__(
        self, records: Records, outbox: Outbox, region: str, clock: Callable[[], float]
    ) -> None:
        self._records = records
        self._outbox = outbox
        self._region = region
        self._clock = clock
        self._subscriptions = subscriptions = Subscriptions(records, outbox, clock)
        self._unsigned: dict[str, Operation] = {
            "ConfirmSubscription": partial(subscriptions.confirm, signed=False),
            "Unsubscribe": partial(subscriptions.unsubscribe, signed=False),
        }
        self._operations: dict[str, Operation] = {
            "CreateTopic": self._create,
            "DeleteTopic": self._delete,
            "ListTopics": self._list,
            "GetTopicAttributes": self._get_attributes,
            "SetTopicAttributes": self._set_attribute,
            "Publish": self._publish,
            "PublishBatch": self._publish_batch,
            "TagResource": self._change_tags,
            "UntagResource": self._change_tags,
            "ListTagsForResource": self._list_tags,
            "ConfirmSubscription": subscriptions.confirm,
            "Unsubscribe": subscriptions.unsubscribe,
            "ListSubscriptions": subscriptions.list_all,
            "ListSubscriptionsByTopic": subscriptions.list_all,
            "GetSubscriptionAttributes": subscriptions.get_attributes,
            "SetSubscriptionAttributes": subscriptions.set_attribute,
        }

    async def __call__(self, operation: str, parameters: dict[str, Any], caller: Caller) -> Result:
        """Handle a signed call. Raises AwsError."""
        if operation == "Subscribe":
            return await _run(
                partial(self._subscriptions.subscribe, origin=caller.origin), parameters
            )
        if operation not in self._operations:
            raise AwsError("InvalidAction", f"Boreal has no {operation}.")
        return await _run(self._operations[operation], parameters)

    async def answer_unsigned(self, request: Request) -> Response | None:
        """Answer an unsigned request for a URL in a message; None for any other request.

        Those URLs confirm a subscription, end it, or fetch the signing certificate.
        """
        key = signing.stored_key(self._records) if request.path.endswith(".pem") else None
        if key and (request.method, request.path) == ("GET", key.path):
            headers = {"Content-Type": "text/plain"}
            return Response(status=200, headers=headers, body=key.certificate.encode())
        if request.method not in {"GET", "POST"} or len(request.body) > _MAX_UNSIGNED_BYTES:
            return None
        fields = dict([*request.query, *parse_qsl(request.body.decode(errors="replace"))])
        if fields.get("Action") not in self._unsigned:
            return None
        sns, request_id = service("sns"), str(uuid4())
        if "Version" not in fields:
            request = replace(request, query=(*request.query, ("Version", sns.model.api_version)))
        try:
            call = parse(sns, request)
            result = await _run(self._unsigned[call.operation], call.parameters)
        except AwsError as error:
            return responses.failure(sns, error, request_id)
        return responses.answer(sns, call.operation, result, request_id)

    async def _create(self, parameters: Parameters) -> Result:
        name = parameters["Name"]
        if name.endswith(".fifo"):
            raise invalid("Topic Name: Boreal does not support FIFO topics")
        if not _TOPIC_NAME.fullmatch(name):
            raise invalid("Topic Name must be 1 to 256 letters, digits, hyphens and underscores")
        if parameters.get("DataProtectionPolicy"):
            raise invalid("DataProtectionPolicy: Boreal does not support it")
        new = Topic(
            name=topic_arn(self._region, name),
            attributes=attributes.changed(attributes.TOPIC, {}, parameters.get("Attributes", {})),
            tags=tags.added({}, parameters.get("Tags", ()), _TOO_MANY_TAGS),
        )
        if old := self._records.get(Topic, new.name):
            same = new.attributes.items() <= old.attributes.items()
            if not same or (new.tags and new.tags != old.tags):
                raise invalid("Topic already exists with different attributes or tags")
        elif len(self._records.every(Topic)) >= MAX_TOPICS:
            message = f"There can be {MAX_TOPICS} topics; delete one first."
            raise AwsError("TopicLimitExceededException", message)
        else:
            self._records.put(new)
        return {"TopicArn": new.name}

    async def _delete(self, parameters: Parameters) -> Result:
        """Handle DeleteTopic, which deletes its subscriptions too. As on AWS, it need not exist."""
        arn = parameters["TopicArn"]
        if not arn.startswith("arn:aws:sns:"):
            raise invalid("TopicArn is not the ARN of a topic")
        while remaining := self._subscriptions.every(arn):
            await self._subscriptions.delete(remaining[0])
        self._records.drop(Topic(name=arn))
        return {}

    async def _list(self, parameters: Parameters) -> Result:
        found, token = page(
            self._records.every(Topic),
            lambda topic: (topic.name,),
            parameters.get("NextToken"),
            MAX_TOPICS,
            "InvalidParameter",
        )
        return {"Topics": [{"TopicArn": each.name} for each in found], "NextToken": token}

    async def _get_attributes(self, parameters: Parameters) -> Result:
        topic = find_topic(self._records, parameters["TopicArn"])
        counts = Counter(each.status for each in self._subscriptions.every(topic.name))
        policy = delivery_policy.effective_of_topic(topic.attributes.get("DeliveryPolicy", ""))
        described = {
            "TopicArn": topic.name,
            "Owner": ACCOUNT,
            "DisplayName": "",
            "Policy": json.dumps(attributes.default_access_policy(topic.name)),
            "EffectiveDeliveryPolicy": json.dumps(policy),
            "SubscriptionsConfirmed": str(counts[Status.CONFIRMED]),
            "SubscriptionsPending": str(counts[Status.PENDING]),
            "SubscriptionsDeleted": str(counts[Status.DELETED]),
        }
        return {"Attributes": {**described, **topic.attributes}}

    async def _set_attribute(self, parameters: Parameters) -> Result:
        topic = find_topic(self._records, parameters["TopicArn"])
        given = {parameters["AttributeName"]: parameters.get("AttributeValue", "")}
        new = attributes.changed(attributes.TOPIC, topic.attributes, given)
        self._records.put(replace(topic, attributes=new))
        return {}

    async def _publish(self, parameters: Parameters) -> Result:
        message = publishing.message_of(parameters, self._clock())
        if ("TopicArn" in parameters) == ("TargetArn" in parameters):
            raise invalid("Give either TopicArn or TargetArn")
        topic = find_topic(self._records, parameters.get("TopicArn", parameters.get("TargetArn")))
        await self._outbox.publish([(topic.name, message)])
        return {"MessageId": message.id}

    async def _publish_batch(self, parameters: Parameters) -> Result:
        topic = find_topic(self._records, parameters["TopicArn"])
        entries = parameters["PublishBatchRequestEntries"]
        _check_batch(entries)
        accepted, failed = {}, []
        for each in entries:
            try:
                accepted[each["Id"]] = publishing.message_of(each, self._clock())
            except AwsError as error:
                reason = {"Code": "InvalidParameter", "Message": error.message}
                failed.append({"Id": each["Id"], "SenderFault": True, **reason})
        await self._outbox.publish((topic.name, each) for each in accepted.values())
        successful = [{"Id": name, "MessageId": each.id} for name, each in accepted.items()]
        return {"Successful": successful, "Failed": failed}

    def _tagged(self, parameters: Parameters) -> Topic:
        return find_topic(self._records, parameters["ResourceArn"], "ResourceNotFoundException")

    async def _change_tags(self, parameters: Parameters) -> Result:
        topic = self._tagged(parameters)
        kept = tags.removed(topic.tags, parameters.get("TagKeys", ()))
        new = tags.added(kept, parameters.get("Tags", ()), _TOO_MANY_TAGS)
        self._records.put(replace(topic, tags=new))
        return {}

    async def _list_tags(self, parameters: Parameters) -> Result:
        return {"Tags": tags.listed(self._tagged(parameters).tags)}


async def _run(operation: Operation, parameters: Parameters) -> Result:
    try:
        return await operation(parameters)
    except NotNow as error:
        raise AwsError("ServiceUnavailable", error.message, status=503) from error


def _check_batch(entries: list[Parameters]) -> None:
    if not entries:
        raise AwsError("EmptyBatchRequestException", "The batch has no entries.")
    if len(entries) > _MAX_BATCH:
        message = f"A batch can have {_MAX_BATCH} entries."
        raise AwsError("TooManyEntriesInBatchRequestException", message)
    if not all(_ENTRY_ID.fullmatch(each["Id"]) for each in entries):
        message = "An Id is 1 to 80 letters, digits, hyphens and underscores."
        raise AwsError("InvalidBatchEntryIdException", message)
    if len({each["Id"] for each in entries}) < len(entries):
        raise AwsError("BatchEntryIdsNotDistinctException", "Two entries have the same Id.")
    if sum(map(publishing.size_bytes, entries)) > publishing.MAX_BYTES:
        message = f"The messages of a batch can have {publishing.MAX_BYTES} bytes together."
        raise AwsError("BatchRequestTooLongException", message)
