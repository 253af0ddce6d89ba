"""What a rule takes and yields."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from aws_api import names
from aws_api.iam.principals import Principal
from aws_api.rds.context import Parameters, RdsContext


@dataclass(frozen=True, slots=True)
class Permission:
    """An action on a resource."""

    action: str
    resource: str
    aliases: tuple[str, ...] = ()
    """Other ARNs by which a policy may name that resource."""
    needs_allow: bool = True
    """If not, it is missing only under an explicit Deny."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """A request that the service model allows."""

    context: RdsContext
    principal: Principal
    service: str
    """As in actions and ARNs."""
    operation: str
    parameters: Parameters

    def on(self, resource: str, *aliases: str, operation: str = "") -> Permission:
        """The permission for this operation, or for another one of its service."""
        return Permission(f"{self.service}:{operation or self.operation}", resource, aliases)

    def on_new(self, resource: str, *aliases: str, tagging: str) -> Iterator[Permission]:
        """The permissions to create a resource. With tags, that of `tagging` is needed too."""
        yield self.on(resource, *aliases)
        if any(self.parameters.get(each) for each in ("Tags", "tags", "TagSpecifications")):
            yield self.on(resource, *aliases, operation=tagging)

    def arn(self, kind: str, name: str) -> str:
        """The ARN of one of this service's resources."""
        return names.arn(self.context.region, kind, name, self.service)


Rule = Callable[[Call], Iterable[Permission]]


def anywhere(call: Call) -> Iterator[Permission]:
    """The rule of an operation that has no resource: only `"Resource": "*"` matches."""
    yield call.on("*")


def given(parameter: str) -> Rule:
    """The rule of an operation whose handler finds its resource only by the exact ARN."""
    return lambda call: [call.on(call.parameters[parameter])]
