"""The faults `rotate` and `expire`, after which clients need new credentials to log in."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

from boreal.errors import BorealError, Internal
from boreal.operations import credentials
from lab.deployments.deployment import Deployment
from lab.deployments.local import LocalDeployment
from lab.faults_spec import Action, FaultKind


def inject(
    deployment: Deployment, action: Action, until_judged: ExitStack, log: Callable[[str], None]
) -> tuple[str, ...]:
    """Rotate the secret or expire the tokens, and return the action's targets; none if that failed.

    The tokens stay expired until `until_judged` is closed: otherwise a client that keeps its token
    would recover.
    """
    if not isinstance(deployment, LocalDeployment):
        raise Internal("credentials are rotated and expired only on a local cluster")
    log(str(action))
    try:
        if action.kind is FaultKind.ROTATE:
            credentials.rotate_secret(deployment.config, action.for_s)
        else:
            until_judged.enter_context(credentials.expired_tokens(deployment.config))
    except BorealError as error:
        log(f"{action} failed: {error.message}")
        return ()
    return action.targets
