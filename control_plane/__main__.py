"""`python -m control_plane`: the control plane's process."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click
import uvloop

from boreal.engines import majors
from boreal.engines.versions import chosen_aurora_version, chosen_build, chosen_major
from boreal.errors import BadUsage, BorealError
from boreal.model.capacity import CapacityRange
from boreal.model.regions import DEFAULT_REGION, check_region
from boreal.names import ENGINE_TITLES, ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.rpc.options import identity_options, take_identity
from boreal.security.encrypted_output import encrypt_stderr
from boreal.system.files import allow_open_files
from boreal.system.takeover import allow_takeover
from control_plane.fleet.replacement import REPLACE_AFTER_S
from control_plane.ha.etcd import STATE_HELP, EtcdAddress
from control_plane.ha.state_export import export_state
from control_plane.ha.term import LeadershipLost
from control_plane.regions import records
from control_plane.runtime import Runtime
from control_plane.runtime.compose import ComposeStack
from control_plane.runtime.image_builds import ImageBuilds
from control_plane.server import ControlConfig, serve

_log = logs.Log()


def _runtime(name: str | None, launch: Path | None) -> Runtime:
    """Create the runtime that the options `--runtime` and `--launch` select.

    Runtimes are imported on demand, since each one has dependencies that the others lack.
    """
    if launch is not None:
        if name:
            raise BadUsage("--launch runs instances as local processes; leave out --runtime")
        from control_plane.runtime.local import LocalRuntime

        return LocalRuntime(launch)
    if name == "kubernetes":
        from control_plane.runtime.kubernetes import KubernetesRuntime

        return KubernetesRuntime()
    if name == "docker":
        from control_plane.runtime.docker import DockerRuntime

        return DockerRuntime()
    return ComposeStack() if "BOREAL_DOCKER_PROJECT" in os.environ else Runtime()


def _first_range(text: str, runtime: Runtime) -> CapacityRange:
    if runtime.name == "local":
        raise BadUsage("--capacity is for containers; a local fleet has `boreal up --capacity`")
    wanted = CapacityRange.parse(text)
    if not (wanted.min_acu or runtime.name or runtime.stopped_by_agents):
        raise BadUsage("--capacity needs a MIN above 0: nothing here would pause the instances")
    return wanted


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Where the state is kept.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option(
    "--port", required=True, type=click.IntRange(1, 65535), help="The gRPC service's port."
)
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--launch",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="CLUSTER_DIR",
    help="Run instances as processes of the local fleet in this directory.",
)
@click.option(
    "--runtime",
    type=click.Choice(["docker", "kubernetes"]),
    help="Run instances as containers or as pods.  [default: they are started from outside]",
)
@click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="The first cluster's engine, fixed at the first start.  [default: postgres]",
)
@click.option(
    "--engine-version",
    metavar="MAJOR",
    default="",
    help="The first cluster's major version of PostgreSQL, fixed at the first start.  "
    f"[default: {majors.DEFAULT.number}]",
)
@click.option(
    "--like-aurora/--no-like-aurora",
    default=None,
    help="Whether the first cluster, and new ones, refuse what Aurora refuses or only log it.  "
    "[default: the previous value, initially they refuse it]",
)
@click.option(
    "--engine-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Without --launch: where builds are checked before an upgrade, as for an instance.  "
    "[default: engine in --data-dir]",
)
@click.option(
    "--region",
    help=f"The name of this fleet's region, fixed at the first start.  [default: {DEFAULT_REGION}]",
)
@click.option(
    "--secondary-of",
    default="",
    metavar="GLOBAL_CLUSTER",
    help="At the first start: the first cluster joins this global cluster as a secondary, once a "
    "link leads to it.",
)
@click.option(
    "--capacity",
    metavar="MIN:MAX",
    help="The first cluster's capacity range, with Docker Compose or on Kubernetes. It "
    "applies whenever it differs from the last one that was given here.",
)
@click.option(
    "--replace-after",
    type=click.FloatRange(min=0),
    default=REPLACE_AFTER_S,
    show_default=True,
    metavar="SECONDS",
    help="Replace a storage node that is silent for this long by others of its zone. 0: never.",
)
@click.option("--state", metavar="URL", help=STATE_HELP)
@click.option(
    "--founder",
    default="",
    metavar="HOST",
    help="With --state: the only control plane that may lead while etcd has no state. It "
    "imports its --data-dir.",
)
@click.option(
    "--state-from",
    metavar="URL",
    help="Without --state: move the shared state from this etcd into --data-dir. All "
    "control planes must be stopped.",
)
@identity_options
def main(
    data_dir: Path,
    host: str,
    port: int,
    metrics_port: int | None,
    launch: Path | None,
    runtime: str | None,
    engine: str | None,
    engine_version: str,
    like_aurora: bool | None,
    engine_dir: Path | None,
    region: str | None,
    secondary_of: str,
    capacity: str | None,
    replace_after: float,
    state: str | None,
    founder: str,
    state_from: str | None,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run the control plane."""
    try:
        chosen = _runtime(runtime, launch)  # first: the local runtime forks
        if launch is None:
            chosen.builds = ImageBuilds(engine_dir or data_dir / "engine")
        encrypt_stderr()
        logs.start("control")
        identity = take_identity(tls_dir, insecure=insecure)
        config = ControlConfig(
            data_dir=data_dir,
            host=host,
            port=port,
            runtime=chosen,
            metrics_port=metrics_port,
            state=EtcdAddress.parse(state) if state else None,
            founder=founder,
            engine=engine,
            major=chosen_major(engine, engine_version),
            build=chosen_build(engine_version),
            aurora_version=chosen_aurora_version(engine, engine_version),
            like_aurora=like_aurora,
            region=check_region(region) if region else None,
            secondary_of=secondary_of,
            capacity=_first_range(capacity, chosen) if capacity else None,
            replace_after_s=replace_after,
        )
        if secondary_of:
            records.check_name(secondary_of)
        if state_from:
            if state:
                raise BadUsage("--state and --state-from are two ways; say one of them")
            export_state(EtcdAddress.parse(state_from), identity, data_dir)
        allow_open_files()
        uvloop.run(serve(config, identity))
    except LeadershipLost as lost:
        _log.warning("this control plane no longer leads, and starts over", why=str(lost))
        # Nothing of the term survives, and a supervisor sees no crash to back off from.
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606
    except BorealError as error:
        _log.error("control plane cannot run", error=error.message)
        sys.exit(1)


if __name__ == "__main__":
    allow_takeover()
    main()
