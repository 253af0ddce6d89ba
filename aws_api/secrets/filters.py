"""Filtering and sorting for ListSecrets and BatchGetSecretValue. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from aws_api.paging import Key
from aws_api.records import Secret
from aws_api.wire.errors import AwsError

_WORDS: Final = re.compile(r"[^\W_]+")
_CAMEL_CASE: Final = re.compile(r"([^a-z][a-z]+)")
_BY_WORDS: Final = ("description", "all")
"""Filters that match word prefixes. AWS does so for descriptions too, despite its documentation."""
_ORDERS: Final[Mapping[str, Callable[[Secret], Any]]] = {
    "created-date": lambda secret: secret.created_at,
    "last-changed-date": lambda secret: secret.changed_at,
    "name": lambda secret: secret.name,
}


def select(secrets: Sequence[Secret], region: str, parameters: Mapping[str, Any]) -> list[Secret]:
    """Return the secrets that pass all `Filters`. Raises AwsError."""
    filters = parameters.get("Filters", ())
    for each in filters:
        if "Key" not in each:
            raise AwsError("InvalidParameterException", "Invalid filter key")
        if not each.get("Values"):
            raise AwsError(
                "InvalidParameterException", f"Invalid filter values for key: {each['Key']}"
            )
    return [secret for secret in secrets if all(_passes(secret, region, each) for each in filters)]


def sort_key(parameters: Mapping[str, Any]) -> Callable[[Secret], Key]:
    """The sort key that `SortBy` asks for. Raises AwsError."""
    order = parameters.get("SortBy", "created-date")
    if order not in _ORDERS:
        raise AwsError("InvalidParameterException", f"Boreal does not know the {order} of secrets.")
    return lambda secret: (_ORDERS[order](secret), secret.name)


def _passes(secret: Secret, region: str, asked: Mapping[str, Any]) -> bool:
    """Whether any of the filter's values matches. A leading `!` negates a value."""
    key = asked["Key"]
    about = {
        "name": [secret.name],
        "description": [secret.description],
        "tag-key": list(secret.tags),
        "tag-value": list(secret.tags.values()),
        "primary-region": [region],
        "owning-service": ["rds"] if secret.cluster else [],
    }
    texts = [text for each in about.values() for text in each] if key == "all" else about[key]

    def there(value: str) -> bool:
        if key in _BY_WORDS:
            return any(_has_words(text, value) for text in texts)
        return any(text.startswith(value) for text in texts)

    return any(
        not there(value[1:]) if value.startswith("!") else there(value) for value in asked["Values"]
    )


def _has_words(text: str, value: str) -> bool:
    """Whether each word of `value` is a prefix of a word of `text`."""
    words = _words(text)
    sought = _words(value)
    return bool(sought) and all(any(word.startswith(each) for word in words) for each in sought)


def _words(text: str) -> list[str]:
    """Split a text into lower-case words: `prod/AppBeta` becomes prod, app and beta."""
    return [
        part.lower() for word in _WORDS.findall(text) for part in _CAMEL_CASE.split(word) if part
    ]
