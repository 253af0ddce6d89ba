"""Lookups and changes of IAM's records, with AWS's errors."""

from __future__ import annotations

import base64
import secrets
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from aws_api.iam import builtin
from aws_api.iam.entities import IDENTITIES, Entity, IamPolicy, Identity
from aws_api.records import Records
from aws_api.regions.account import AccountRecords
from aws_api.tags import added
from aws_api.wire.errors import AwsError

Parameters = Mapping[str, Any]
Result = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Directory:
    """Access to the account's users, groups, roles and policies. Nothing is cached."""

    records: Records | AccountRecords
    clock: Callable[[], float]
    """A function that returns the Unix time."""

    def get[E: Entity](self, kind: type[E], name: str) -> E | None:
        """Look up a user, group, role or policy by its name, ignoring case."""
        return self.records.get(kind, name.lower())

    def named[E: Entity](self, kind: type[E], parameters: Parameters) -> E:
        """Find the entity that a call's `UserName`, `GroupName` or `RoleName` names.

        Raises AwsError.
        """
        name = parameters[f"{kind.KIND}Name"]
        if (found := self.get(kind, name)) is None:
            raise no_such_entity(f"The {kind.KIND.lower()} with name {name} cannot be found.")
        return found

    def by_arn[E: Entity](self, kind: type[E], arn: str) -> E | None:
        """Look up a user, group, role or policy by its exact ARN."""
        found = self.get(kind, arn.rpartition("/")[2])
        return found if found and found.arn == arn else None

    def get_policy(self, arn: str) -> IamPolicy | None:
        """Look up a policy of the account, or of AWS."""
        return builtin.BY_ARN.get(arn) or self.by_arn(IamPolicy, arn)

    def policy(self, arn: str) -> IamPolicy:
        """Find a managed policy. Raises AwsError."""
        if (found := self.get_policy(arn)) is None:
            raise no_such_entity(
                f"Policy {arn} does not exist. `aws iam list-policies` shows those that do."
            )
        return found

    def identities(self) -> Iterator[Identity]:
        """All users, groups and roles."""
        for kind in IDENTITIES:
            yield from self.records.every(kind)

    def check_free(self, kind: type[Entity], name: str) -> None:
        """Raise AwsError unless a name is valid and unused for a new entity of this kind."""
        if not name.isascii():
            raise AwsError("ValidationError", f"A {kind.KIND}Name has only ASCII characters.")
        if self.get(kind, name):
            message = f"{kind.KIND} with name {name} already exists."
            raise AwsError("EntityAlreadyExistsException", message)

    def create[E: Entity](self, kind: type[E], parameters: Parameters, **fields: Any) -> E:
        """Store and return a new IAM user, group, role or policy, with the name, path, description
        and tags of a Create call.
        """
        name = parameters[f"{kind.KIND}Name"]
        self.check_free(kind, name)
        check_quota(f"{kind.KIND}sPerAccount", self.records.count(kind) + 1, kind.QUOTA)
        made = kind(
            name=name.lower(),
            display_name=name,
            path=parameters.get("Path", "/"),
            id=new_id(kind.ID_PREFIX, 21),
            created_at=self.clock(),
            description=parameters.get("Description", ""),
            tags=with_tags({}, parameters),
            **fields,
        )
        self.records.put(made)
        return made


def with_tags(tags: Mapping[str, str], parameters: Parameters) -> dict[str, str]:
    """Return `tags` with a call's `Tags` added. Raises AwsError."""
    return added(tags, parameters.get("Tags", ()), "LimitExceededException")


def new_id(prefix: str, length: int) -> str:
    """A random id of `length` characters that starts with a prefix such as AIDA."""
    return (prefix + base64.b32encode(secrets.token_bytes(20)).decode())[:length]


def check_quota(name: str, needed: int, quota: int) -> None:
    """Raise AwsError if `needed` exceeds the quota."""
    if needed > quota:
        raise AwsError("LimitExceededException", f"Cannot exceed quota for {name}: {quota}")


def no_such_entity(message: str) -> AwsError:
    """IAM's NoSuchEntity error, for anything that does not exist."""
    return AwsError("NoSuchEntityException", message)


def delete_conflict(message: str) -> AwsError:
    """The error for the deletion of something that is still in use."""
    return AwsError("DeleteConflictException", message)
