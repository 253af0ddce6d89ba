"""`python -m kubernetes_operator`: follows the BorealCluster resources of one namespace."""

from __future__ import annotations

import asyncio
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NoReturn

import click
import kopf

from boreal.client.control import RemoteCluster, connect
from boreal.client.durations import Duration
from boreal.errors import BadUsage, BorealError, Refused
from boreal.names import ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.identity import Identity
from boreal.rpc.options import identity_options, take_identity
from kubernetes_operator.follower import Follower
from kubernetes_operator.kubernetes import namespace as open_namespace
from kubernetes_operator.ownership import Resource
from kubernetes_operator.replacing import replace_lost
from kubernetes_operator.reported import ready
from kubernetes_operator.wanted import GROUP, PLURAL, VERSION, read

_LOOK_S = 5.0
_SOON_S = 1.0
_LATER_S = 20.0
"""After something that only a change of the resource, or of another one, will mend."""
_REFUSALS = (BadUsage, Refused)

_log = logs.Log()


def handlers(follower: Follower) -> kopf.OperatorRegistry:
    """What is to be done when a resource comes, changes or goes, and from time to time."""
    registry = kopf.OperatorRegistry()
    resource = (GROUP, VERSION, PLURAL)

    @kopf.on.startup(registry=registry)
    def configure(settings: kopf.OperatorSettings, **_: Any) -> None:
        settings.persistence.finalizer = f"{GROUP}/drop"
        settings.persistence.progress_storage = kopf.AnnotationsProgressStorage(prefix=GROUP)
        settings.persistence.diffbase_storage = kopf.AnnotationsDiffBaseStorage(prefix=GROUP)
        settings.scanning.disabled = True  # which takes rights over the whole of Kubernetes
        settings.posting.loggers = False

    @kopf.on.login(registry=registry)
    def login(**about: Any) -> kopf.ConnectionInfo | None:
        return kopf.login_with_service_account(**about)

    @kopf.on.create(*resource, registry=registry)
    @kopf.on.update(*resource, field="spec", registry=registry)
    @kopf.timer(*resource, interval=_LOOK_S, registry=registry)
    async def follow(body: kopf.Body, patch: kopf.Patch, **_: Any) -> None:
        found = _resource(body)
        try:
            wanted = read(found.name, body.spec, found.created_at, begun=found.has_had_cluster)
            if not await follower.follow(wanted, found):
                return
            status = await follower.report(wanted, body.status, datetime.now(UTC))
        except BorealError as error:
            _tell(error, "Refused", body, patch)
            _again(error)
        patch.status.update(_changed(status, body.status))

    @kopf.on.delete(*resource, registry=registry)
    async def drop(body: kopf.Body, patch: kopf.Patch, **_: Any) -> None:
        # The rest of the spec may be refused, and yet an earlier version of it made a cluster.
        try:
            await follower.drop(_resource(body), body.spec.get("lastSnapshot", ""))
        except BorealError as error:
            _tell(error, "Deleting", body, patch)
            raise kopf.TemporaryError(error.message, delay=_SOON_S) from error

    return registry


def _resource(body: kopf.Body) -> Resource:
    return Resource(
        name=str(body.metadata["name"]),
        reference=dict(kopf.build_owner_reference(body)),
        created_at=datetime.fromisoformat(body.metadata["creationTimestamp"]),
        status=body.status,
    )


def _tell(error: BorealError, refused: str, body: kopf.Body, patch: kopf.Patch) -> None:
    """Put the error into the resource's status; `refused` is the reason given for a refusal."""
    why = refused if isinstance(error, _REFUSALS) else error.code
    failed = {"conditions": [ready(why, error.message, body.status, datetime.now(UTC))]}
    patch.status.update(_changed(failed, body.status))


def _changed(status: dict[str, Any], before: Any) -> dict[str, Any]:
    return {key: value for key, value in status.items() if before.get(key) != value}


def _again(error: BorealError) -> NoReturn:
    delay_s = _LATER_S if isinstance(error, _REFUSALS) else _SOON_S
    raise kopf.TemporaryError(error.message, delay=delay_s) from error


async def serve(
    control: str,
    namespace: str,
    host: str,
    metrics_port: int | None,
    identity: Identity | None,
    replace_after_s: int = 0,
) -> None:
    """Follow the resources until SIGTERM or SIGINT.

    What was on a machine that has been away for `replace_after_s` is made again; with 0 it is not.
    """
    place = RemoteCluster(control_address=control, identity=identity)
    about = {"component": "operator", "name": "operator"}
    async with (
        served(host, metrics_port, list, about=about),
        connect(place) as remote,
        open_namespace(namespace) as objects,
    ):
        _log.info("following clusters", namespace=namespace, replace_after_s=replace_after_s)
        replacing = replace_after_s and asyncio.create_task(replace_lost(objects, replace_after_s))
        try:
            await kopf.operator(
                registry=handlers(Follower(remote, objects)),
                standalone=True,
                namespaces=[namespace],
            )
        finally:
            if replacing:
                replacing.cancel()


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, metavar="HOST:PORT", help="The control plane.")
@click.option("--namespace", required=True, help="Whose resources it follows.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: probes, metrics.")
@click.option(
    "--replace-after",
    type=Duration(),
    default="unlimited",
    show_default=True,
    help="Make the storage of a machine that does not come back again elsewhere after so long.",
)
@identity_options
def main(
    control: str,
    namespace: str,
    host: str,
    metrics_port: int | None,
    replace_after: int,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Make, change and drop clusters as the BorealCluster resources of a namespace say."""
    logs.configure("operator")
    try:
        identity = take_identity(tls_dir, insecure=insecure)
        asyncio.run(serve(control, namespace, host, metrics_port, identity, replace_after))
    except BorealError as error:
        _log.error("the operator cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
