"""The calls for subscriptions, and their confirmation handshake."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final
from uuid import uuid4

from aws_api.names import ACCOUNT
from aws_api.paging import page
from aws_api.records import Records
from aws_api.sns import attributes, delivery_policy, endpoints, messages, sqs
from aws_api.sns.model import SQS, TOKEN_LIFETIME_S, Status, Subscription, find_topic, invalid
from aws_api.sns.outbox import Outbox
from aws_api.wire.errors import AwsError

Parameters = Mapping[str, Any]
Result = dict[str, Any]

MAX_SUBSCRIPTIONS: Final = 100
_LISTED_AT_ONCE: Final = 100


class Subscriptions:
    """The handlers of SNS's calls for subscriptions. They raise AwsError or NotNow."""

    def __init__(self, records: Records, outbox: Outbox, clock: Callable[[], float]) -> None:
        self._records = records
        self._outbox = outbox
        self._clock = clock

    def every(self, topic: str | None = None) -> list[Subscription]:
        """List all subscriptions, or one topic's. Those not confirmed in time are deleted
        instead.
        """
        found = []
        for each in self._records.every(Subscription):
            if each.status != Status.CONFIRMED and each.token_expires_at < self._clock():
                self._records.drop(each)
            elif topic in {None, each.topic}:
                found.append(each)
        return found

    def _find(self, arn: str) -> Subscription:
        if not arn.startswith("arn:aws:sns:"):
            raise invalid("SubscriptionArn is not the ARN of a subscription")
        for each in self.every():
            if each.name == arn and each.status != Status.DELETED:
                return each
        raise AwsError("NotFoundException", "Subscription does not exist")

    async def subscribe(self, parameters: Parameters, origin: str) -> Result:
        """Handle Subscribe. Repeating it before the confirmation sends the token again."""
        topic = find_topic(self._records, parameters["TopicArn"]).name
        endpoint = parameters.get("Endpoint", "")
        if parameters["Protocol"] == SQS:
            sqs.check(self._outbox.emulator, endpoint)
        else:
            endpoints.check(parameters["Protocol"], endpoint)
        if not origin.isascii():  # it goes into every message, and may not even be UTF-8
            raise invalid("The Host header must be ASCII")
        given = attributes.changed(attributes.SUBSCRIPTION, {}, parameters.get("Attributes", {}))
        old = next((each for each in self.every(topic) if each.endpoint == endpoint), None)
        if old and old.status == Status.CONFIRMED:
            if not given.items() <= {"RawMessageDelivery": "false", **old.attributes}.items():
                raise invalid("Attributes: Subscription already exists with different attributes")
            return {"SubscriptionArn": old.name}
        if old is None and len(self.every()) >= MAX_SUBSCRIPTIONS:
            message = f"There can be {MAX_SUBSCRIPTIONS} subscriptions; delete one first."
            raise AwsError("SubscriptionLimitExceededException", message)
        new = Subscription(
            name=old.name if old else f"{topic}:{uuid4()}",
            endpoint=endpoint,
            origin=origin,
            status=Status.PENDING,
            token=old.token if old else _new_token(),
            token_expires_at=self._clock() + TOKEN_LIFETIME_S,
            attributes=given,
        )
        if new.protocol == SQS:  # as on AWS, a queue needs no confirmation
            self._records.put(replace(new, status=Status.CONFIRMED, authenticated=True))
            return {"SubscriptionArn": new.name}
        await self._send_token(messages.SUBSCRIBED, new)
        shown = new.name if parameters.get("ReturnSubscriptionArn") else "pending confirmation"
        return {"SubscriptionArn": shown}

    async def _send_token(self, kind: str, subscription: Subscription) -> None:
        self._records.put(subscription)
        message = messages.confirmation(kind, subscription, self._clock())
        await self._outbox.replace_queue(subscription.name, message)

    async def confirm(self, parameters: Parameters, *, signed: bool = True) -> Result:
        """Handle ConfirmSubscription: activate the subscription that the token belongs to."""
        protect = parameters.get("AuthenticateOnUnsubscribe", "false").lower()
        if protect not in {"true", "false"}:
            raise invalid("AuthenticateOnUnsubscribe must be true or false")
        if protect == "true" and not signed:
            raise AwsError(
                "AuthorizationErrorException", "AuthenticateOnUnsubscribe needs a signature"
            )
        for each in self.every(parameters["TopicArn"]):
            valid = self._clock() <= each.token_expires_at
            if valid and secrets.compare_digest(each.token.encode(), parameters["Token"].encode()):
                authenticated = each.authenticated or protect == "true"
                confirmed = replace(each, status=Status.CONFIRMED, authenticated=authenticated)
                self._records.put(confirmed)
                return {"SubscriptionArn": each.name}
        if signed:  # others are not told which topics exist
            find_topic(self._records, parameters["TopicArn"])
        raise invalid("Token")

    async def unsubscribe(self, parameters: Parameters, *, signed: bool = True) -> Result:
        """Handle Unsubscribe. After an unsigned call the subscriber gets a token to undo it."""
        found = self._find(parameters["SubscriptionArn"])
        if signed:
            await self.delete(found)
        elif found.authenticated or found.status != Status.CONFIRMED:
            message = "This subscription can only be deleted by a signed request"
            raise AwsError("AuthorizationErrorException", message)
        else:
            expiry = self._clock() + TOKEN_LIFETIME_S
            ended = replace(
                found, status=Status.DELETED, token=_new_token(), token_expires_at=expiry
            )
            await self._send_token(messages.UNSUBSCRIBED, ended)
        return {}

    async def delete(self, subscription: Subscription) -> None:
        """Delete a subscription with its undelivered messages."""
        self._records.drop(subscription)
        await self._outbox.replace_queue(subscription.name)

    async def list_all(self, parameters: Parameters) -> Result:
        """Handle ListSubscriptions or ListSubscriptionsByTopic: return one page of
        subscriptions.
        """
        if topic := parameters.get("TopicArn"):
            find_topic(self._records, topic)
        found, token = page(
            self.every(topic),
            lambda each: (each.name,),
            parameters.get("NextToken"),
            _LISTED_AT_ONCE,
            "InvalidParameter",
        )
        return {"Subscriptions": [_summary(each) for each in found], "NextToken": token}

    async def get_attributes(self, parameters: Parameters) -> Result:
        """Handle GetSubscriptionAttributes, including the effective delivery policy."""
        found = self._find(parameters["SubscriptionArn"])
        policy = delivery_policy.effective(
            find_topic(self._records, found.topic).attributes.get("DeliveryPolicy", ""),
            found.attributes.get("DeliveryPolicy", ""),
        )
        described = {
            **_summary(found),
            "SubscriptionArn": found.name,
            "PendingConfirmation": json.dumps(found.status == Status.PENDING),
            "ConfirmationWasAuthenticated": json.dumps(found.authenticated),
            "EffectiveDeliveryPolicy": json.dumps(policy),
            "RawMessageDelivery": "false",
        }
        return {"Attributes": {**described, **found.attributes}}

    async def set_attribute(self, parameters: Parameters) -> Result:
        """Handle SetSubscriptionAttributes: validate and store one attribute."""
        found = self._find(parameters["SubscriptionArn"])
        given = {parameters["AttributeName"]: parameters.get("AttributeValue", "")}
        new = attributes.changed(attributes.SUBSCRIPTION, found.attributes, given)
        self._records.put(replace(found, attributes=new))
        return {}


def _new_token() -> str:
    return secrets.token_hex(32)


def _summary(subscription: Subscription) -> dict[str, str]:
    confirmed = subscription.status == Status.CONFIRMED
    return {
        "SubscriptionArn": subscription.name if confirmed else subscription.status,
        "Owner": ACCOUNT,
        "Protocol": subscription.protocol,
        "Endpoint": endpoints.masked(subscription.endpoint),
        "TopicArn": subscription.topic,
    }
