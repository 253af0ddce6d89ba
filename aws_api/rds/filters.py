"""The `Filters` parameter of Describe calls. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from aws_api.names import is_internal, plain
from aws_api.rds.resources import Resource
from aws_api.wire.errors import AwsError


def with_identifier(parameters: Mapping[str, Any], name: str, key: str) -> Mapping[str, Any]:
    """Return the parameters with the identifier `name` merged into the filter `key`, as on AWS."""
    if name not in parameters:
        return parameters
    filters = parameters.get("Filters", ())
    values = [value for each in filters if each["Name"] == key for value in each["Values"]]
    others = [each for each in filters if each["Name"] != key]
    asked = {"Name": key, "Values": [parameters[name], *values]}
    return {**parameters, "Filters": [asked, *others]}


def matches(parameters: Mapping[str, Any], values_of: Mapping[str, str]) -> bool:
    """Whether a resource with these filter values matches. Raises AwsError for a bad filter."""
    for each in parameters.get("Filters", ()):
        if each["Name"] not in values_of:
            raise AwsError("InvalidParameterValue", f"Unrecognized filter name: {each['Name']}")
        if not each["Values"]:
            raise AwsError(
                "InvalidParameterCombination",
                f"The values of the filter {each['Name']} must not be empty.",
            )
        if values_of[each["Name"]] not in {plain(value) for value in each["Values"]}:
            return False
    return True


def listed[R: Resource](
    resources: Iterable[R],
    parameters: Mapping[str, Any],
    values_of: Callable[[R], Mapping[str, str]],
) -> list[R]:
    """The resources that match a call's filters.

    Internal ones are listed only for a filter with an internal identifier, which is how the console
    and `boreal top` find them.
    """
    filters = parameters.get("Filters", ())
    shows_internal = any(is_internal(value) for each in filters for value in each["Values"])
    found = (each for each in resources if matches(parameters, values_of(each)))
    return [each for each in found if shows_internal or not each.is_internal]
