"""The verbs that do not work with --control, and what takes their place in containers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final


def _instead(compose: str, kubernetes: str) -> str:
    return f"With Docker Compose, use {compose}; on Kubernetes, {kubernetes}"


_START: Final = (
    f"{_instead('`make compose-up`', '`kubectl apply`')}. "
    "`aws rds start-db-cluster` starts one cluster"
)
_SECRETS: Final = _instead("`make secrets`", "deploy/k8s/secrets.sh")
_FREEZE: Final = "an experiment with the fault `freeze`"

LOCAL_VERBS: Final[Mapping[str, str]] = {
    "up": _START,
    "serve": _START,
    "down": "`make compose-down` stops the Compose stack, `aws rds stop-db-cluster` one cluster",
    "delete": _instead("`make compose-down ARGS=--volumes`", "`kubectl delete namespace boreal`"),
    "kill": _instead("`docker kill NAME`", "`kubectl delete pod NAME`"),
    "restart": _instead("`docker restart NAME`", "`kubectl delete pod NAME`"),
    "pause": _instead("`docker pause NAME`", _FREEZE),
    "resume": _instead("`docker unpause NAME`", _FREEZE),
    "exec": "In containers, run the endpoints that `boreal docs aurora-endpoints` describes",
    "aws-env": _instead("`. deploy/secrets/aws.env`", "the aws.env that secrets.sh wrote"),
    "aws-keys": _SECRETS,
    "certificates": _SECRETS,
    "rotate-key": "In containers, change the key file as `boreal docs keys` describes",
    "experiment": _instead("`--against compose`", "`--against kubernetes`"),
    "rehearse": (
        "In containers, run `boreal experiment` with a `command` workload; see `boreal docs lab`"
    ),
}
"""The verbs that work only on a local fleet, each with what to use instead in containers.
docs/deployments.md lists the same verbs.
"""
