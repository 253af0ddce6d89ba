"""The attribute DeliveryPolicy of topics and subscriptions: retries, rate, content type. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final

from aws_api.sns.model import invalid

RETRY_PERIOD_S: Final = 3600
"""The longest time for which a message's delivery is retried."""
_MAX_RETRIES: Final = 100
_RETRY, _THROTTLE, _REQUEST = "healthyRetryPolicy", "throttlePolicy", "requestPolicy"
_IN_TOPIC: Final = {
    _RETRY: "defaultHealthyRetryPolicy",
    _THROTTLE: "defaultThrottlePolicy",
    _REQUEST: "defaultRequestPolicy",
}
_NO_OVERRIDES: Final = "disableSubscriptionOverrides"
_UNUSED: Final = ("sicklyRetryPolicy", "guaranteed")
"""The keys of a delivery policy that AWS has deprecated. Terraform sends them, without a value."""
_PHASES: Final = ("numNoDelayRetries", "numMinDelayRetries", "numMaxDelayRetries")
_OMITTED_RETRY_FIELDS: Final[Mapping[str, Any]] = {
    "minDelayTarget": 20,
    "maxDelayTarget": 20,
    "numRetries": 3,
    **dict.fromkeys(_PHASES, 0),
    "backoffFunction": "linear",
}
_DEFAULT: Final[Mapping[str, Any]] = {
    _RETRY: {
        **_OMITTED_RETRY_FIELDS,
        "minDelayTarget": 1,
        "maxDelayTarget": 60,
        "numRetries": 10,
        "backoffFunction": "exponential",
    },
    _REQUEST: {"headerContentType": "text/plain; charset=UTF-8"},
}
_CONTENT_TYPES: Final = ("text/plain", "application/json", "application/xml", "text/csv")
_BACKOFF: Final[Mapping[str, Callable[[int, int, int, float], float]]] = {
    "linear": lambda low, high, _, share: low + (high - low) * share,
    "arithmetic": lambda low, high, _, share: low + (high - low) * share**2,
    "geometric": lambda low, high, _, share: low * (high / low) ** share,
    "exponential": lambda low, high, step, _: min(high, low * 2**step),
}
"""The backoff functions by name. Each computes a delay from the least and the longest delay, the
retry's number, and its share of the backoff phase.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The effective delivery policy of one subscription."""

    delays_s: tuple[float, ...]
    """The delay before each retry."""
    interval_s: float
    """The least time between two requests."""
    content_type: str


def of_topic(text: str) -> dict[str, Any]:
    """Parse a topic's DeliveryPolicy into the form of a subscription's. Raises AwsError."""
    given = _object(
        _object(_load(text), ["http"]).get("http", {}), [*_IN_TOPIC.values(), _NO_OVERRIDES]
    )
    parts = {name: given[key] for name, key in _IN_TOPIC.items() if key in given}
    return {**_checked(parts), _NO_OVERRIDES: given.get(_NO_OVERRIDES) is True}


def of_subscription(text: str) -> dict[str, Any]:
    """Parse a subscription's DeliveryPolicy. Raises AwsError."""
    given = _object(_load(text), [*_IN_TOPIC, *_UNUSED])
    for name in _UNUSED:
        if given.pop(name, None):
            raise invalid(f"DeliveryPolicy: Boreal does not support {name}")
    return _checked(given)


def effective(topic: str, subscription: str = "") -> dict[str, Any]:
    """Merge the defaults with the DeliveryPolicy of a topic and that of its subscription."""
    inherited = of_topic(topic)
    own = {} if inherited.pop(_NO_OVERRIDES) else of_subscription(subscription)
    return {**_DEFAULT, **inherited, **own}


def effective_of_topic(topic: str) -> dict[str, Any]:
    """A topic's DeliveryPolicy merged with the defaults, in the form of a topic's attribute."""
    parts = {_IN_TOPIC[name]: value for name, value in effective(topic).items()}
    return {"http": {**parts, _NO_OVERRIDES: of_topic(topic)[_NO_OVERRIDES]}}


def resolve(topic: str, subscription: str) -> Policy:
    """The `Policy` that results from the DeliveryPolicy of a topic and of its subscription."""
    found = effective(topic, subscription)
    rate = found.get(_THROTTLE, {}).get("maxReceivesPerSecond")
    return Policy(
        delays_s=_delays_s(found[_RETRY]),
        interval_s=1 / rate if rate else 0,
        content_type=found[_REQUEST]["headerContentType"],
    )


def _load(text: str) -> object:
    try:
        return json.loads(text or "{}")
    except ValueError, RecursionError:
        raise invalid("DeliveryPolicy is not JSON") from None


def _object(given: object, known: Collection[str]) -> dict[str, Any]:
    if not isinstance(given, dict) or not given.keys() <= set(known):
        raise invalid(f"DeliveryPolicy: expected an object with some of {', '.join(known)}")
    return {name: value for name, value in given.items() if value is not None}


def _checked(parts: dict[str, Any]) -> dict[str, Any]:
    if _RETRY in parts:
        parts[_RETRY] = {**_OMITTED_RETRY_FIELDS, **_object(parts[_RETRY], _OMITTED_RETRY_FIELDS)}
        _check_retries(parts[_RETRY])
    for name, value in _object(parts.get(_THROTTLE, {}), ["maxReceivesPerSecond"]).items():
        _check_number(name, value, 1, 1_000_000)
    if _REQUEST in parts:
        parts[_REQUEST] = {**_DEFAULT[_REQUEST], **_object(parts[_REQUEST], _DEFAULT[_REQUEST])}
        content_type = str(parts[_REQUEST]["headerContentType"])
        if content_type.removesuffix("; charset=UTF-8") not in _CONTENT_TYPES:
            raise invalid(
                f"DeliveryPolicy: headerContentType is one of {', '.join(_CONTENT_TYPES)}"
            )
    return parts


def _check_retries(retry: Mapping[str, Any]) -> None:
    _check_number("maxDelayTarget", retry["maxDelayTarget"], 1, RETRY_PERIOD_S)
    _check_number("minDelayTarget", retry["minDelayTarget"], 1, retry["maxDelayTarget"])
    _check_number("numRetries", retry["numRetries"], 0, _MAX_RETRIES)
    left = retry["numRetries"]
    for name in _PHASES:
        _check_number(name, retry[name], 0, left)
        left -= retry[name]
    if str(retry["backoffFunction"]).lower() not in _BACKOFF:
        raise invalid(f"DeliveryPolicy: backoffFunction is one of {', '.join(_BACKOFF)}")
    if sum(_delays_s(retry)) > RETRY_PERIOD_S:
        raise invalid(f"DeliveryPolicy: the retries may take {RETRY_PERIOD_S} seconds in total")


def _check_number(name: str, value: object, least: int, most: int) -> None:
    if type(value) is not int or not least <= value <= most:
        raise invalid(f"DeliveryPolicy: {name} must be a whole number from {least} to {most}")


def _delays_s(retry: Mapping[str, Any]) -> tuple[float, ...]:
    low, high = retry["minDelayTarget"], retry["maxDelayTarget"]
    at_once, before, after = (retry[name] for name in _PHASES)
    steps = retry["numRetries"] - at_once - before - after
    function = _BACKOFF[retry["backoffFunction"].lower()]
    backoff = (function(low, high, step, step / max(1, steps - 1)) for step in range(steps))
    return (*[0] * at_once, *[low] * before, *backoff, *[high] * after)
