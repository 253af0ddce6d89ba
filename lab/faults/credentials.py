"""The faults `rotate` and `expire`, after which clients need new credentials to log in."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

from boreal.errors import BorealError, Internal
from boreal.operations import credentials
from lab.deployments.deployment import Deployment
from lab.deployments.local import LocalDeployment
from lab.spec.faults_spec import Action, FaultKind


def inject(
    deployment: Deployment,
    action: Action,
    until_judged: ExitStack,
    clock: Callable[[], float],
    log: Callable[[str], None],
) -> tuple[float, tuple[str, ...]]:
    """Rotate the secret or expire the tokens. Return the start time and the action's targets, or
    none if that failed.

    The tokens stay expired until `until_judged` is closed: otherwise a client that keeps its token
    would recover.
    """
    if not isinstance(deployment, LocalDeployment):
        raise Internal("credentials are rotated and expired only on a local cluster")
    began_s = clock()

    def begin() -> None:
        nonlocal began_s
        began_s = clock()  # the preparation must not use up the clients' time to recover
        log(str(action))

    try:
        if action.kind is FaultKind.ROTATE:
            credentials.rotate_secret(deployment.config, action.for_s, begin)
        else:
            until_judged.enter_context(credentials.expired_tokens(deployment.config, begin))
    except BorealError as error:
        log(f"{action} failed: {error.message}")
        return began_s, ()
    return began_s, action.targets
