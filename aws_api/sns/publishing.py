"""Turns the parameters of Publish into a message. Pure."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from typing import Any, Final

from aws_api.sns.messages import Message
from aws_api.sns.model import invalid

MAX_BYTES: Final = 256 * 1024
"""The size limit of a message with its attributes, and also of a whole batch."""
MAX_SUBJECT: Final = 100
_MAX_ATTRIBUTES: Final = 100
_ATTRIBUTE_NAME: Final = re.compile(r"[A-Za-z0-9_.-]{1,256}")
_DATA_TYPE: Final = re.compile(r"(String|Number|Binary)(\.[A-Za-z0-9_.-]{1,200})?")
_UNSUPPORTED: Final = {
    "PhoneNumber": "SMS",
    "MessageGroupId": "FIFO topics or fair queues",
    "MessageDeduplicationId": "FIFO topics",
}


def size_bytes(parameters: Mapping[str, Any]) -> int:
    """The size of a message with its attributes, as it counts towards MAX_BYTES."""
    parts = [parameters["Message"]]
    for name, value in parameters.get("MessageAttributes", {}).items():
        parts += [name, *value.values()]
    return sum(len(each.encode() if isinstance(each, str) else each) for each in parts)


def message_of(parameters: Mapping[str, Any], now: float) -> Message:
    """Validate a Publish call or an entry of a batch, and build its message. Raises AwsError."""
    for name, feature in _UNSUPPORTED.items():
        if name in parameters:
            raise invalid(f"{name}: Boreal does not support {feature}")
    text, subject = parameters["Message"], parameters.get("Subject", "")
    if not text:
        raise invalid("Empty message")
    if size_bytes(parameters) > MAX_BYTES:
        raise invalid(f"Message too long: the limit is {MAX_BYTES} bytes")
    if len(subject) > MAX_SUBJECT or not subject.isprintable():
        raise invalid(f"Subject must be one line of at most {MAX_SUBJECT} characters")
    attributes = parameters.get("MessageAttributes", {})
    if len(attributes) > _MAX_ATTRIBUTES:
        raise invalid(f"A message can have {_MAX_ATTRIBUTES} attributes")
    texts = {"default": text}
    if "MessageStructure" in parameters:
        texts = _by_protocol(parameters["MessageStructure"], text)
    return Message(
        text=texts.pop("default"),
        at=now,
        subject=subject,
        by_protocol=texts,
        attributes={name: _attribute(name, value) for name, value in attributes.items()},
    )


def _by_protocol(structure: str, text: str) -> dict[str, str]:
    if structure != "json":
        raise invalid("MessageStructure must be json")
    try:
        given = json.loads(text)
        texts = {key: given[key] for key in ("default", "http", "https", "sqs") if key in given}
        "".join(texts.values()).encode()  # only strings, and no lone surrogates
    except ValueError, TypeError, RecursionError:
        raise invalid("Message Structure - the message is not a JSON object of strings") from None
    if "default" not in texts:
        raise invalid("Message Structure - No default entry in JSON message body")
    return texts


def _attribute(name: str, given: Mapping[str, Any]) -> dict[str, str]:
    kind = given["DataType"]
    if not _ATTRIBUTE_NAME.fullmatch(name) or not _DATA_TYPE.fullmatch(kind):
        raise invalid(f"The message attribute '{name[:256]}' has an invalid name or data type")
    member = "BinaryValue" if kind.startswith("Binary") else "StringValue"
    value = given.get(member)
    if not value or given.keys() != {"DataType", member}:
        raise invalid(f"The message attribute '{name}' must have a {member}, and no other value")
    if kind.startswith("Number"):
        try:
            float(value)
        except ValueError:
            raise invalid(f"The message attribute '{name}' is not a number") from None
    text = base64.b64encode(value).decode() if isinstance(value, bytes) else value
    return {"Type": kind, "Value": text}
