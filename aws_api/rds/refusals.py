"""Errors for calls that need a runtime, where containers are started from outside."""

from __future__ import annotations

from typing import Final

from aws_api.rds.resources import Instance, Inventory
from aws_api.wire.errors import AwsError

_OPT_IN: Final = (
    "With Docker Compose, `make compose-up RUNTIME=docker` lets the control plane start and stop "
    "containers; on Kubernetes, deploy the operator."
)


def require_runtime(inventory: Inventory, code: str = "InvalidDBClusterStateFault") -> None:
    """Raise AwsError of that code if the control plane cannot start and stop instances."""
    if not inventory.has_runtime:
        message = "This cluster runs in containers, which its control plane does not start or end."
        raise AwsError(code, f"{message} {_OPT_IN}")


def require_managed(instance: Instance, code: str = "InvalidDBInstanceStateFault") -> None:
    """Raise AwsError of that code if the runtime did not start the instance."""
    if instance.spec.external:
        raise AwsError(
            code,
            f"{instance.name} runs in containers that the control plane did not start. Restart, "
            "resize or remove it there, with `docker` or `kubectl`.",
        )
