"""The type of a result column, as the Data API returns and describes it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any

from aws_api.wire.errors import AwsError

JDBC_NUMERIC, JDBC_DECIMAL = 2, 3


class Member(Enum):
    """The members of the API's `Field` and `ArrayValue` that hold a type's values."""

    BOOLEAN = ("booleanValue", "booleanValues")
    LONG = ("longValue", "longValues")
    DOUBLE = ("doubleValue", "doubleValues")
    STRING = ("stringValue", "stringValues")
    BLOB = ("blobValue", "")

    def __init__(self, single: str, several: str) -> None:
        self.single = single
        self.several = several


@dataclass(frozen=True, slots=True, kw_only=True)
class ColumnType:
    """A result type as the engine's JDBC driver describes it, which is what AWS reports.

    `jdbc` is a constant of java.sql.Types. Only arrays have an `element`.
    """

    name: str
    jdbc: int
    member: Member = Member.STRING
    read: Callable[[str], Any] = str
    element: ColumnType | None = None
    precision: int = 2**31 - 1
    scale: int = 0
    is_signed: bool = False
    is_case_sensitive: bool = True


def unsupported(name: str) -> AwsError:
    """The error for an unsupported column type, in AWS's wording."""
    message = f"The result contains the unsupported data type {name}."
    return AwsError("UnsupportedResultException", message)
