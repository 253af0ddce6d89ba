"""The verbs for one process: logs, kill, pause, resume, restart; its health and certificates."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Timeout
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.names import CONTROL, ENDPOINTS, REPLICATOR, WAREHOUSE, is_proxy, is_storage_node
from boreal_cli.common import GlobalOptions, cluster_option, remote_place

_FOLLOW_POLL_S = 0.1
_ZONE = "zone-"
_MEANWHILE = {
    ENDPOINTS: "; connections that are open are not touched",
    REPLICATOR: ", and backups and replication continue where they were",
    WAREHOUSE: ", and integrations continue where they were",
}


@click.command()
@cluster_option
@click.argument("name")
@click.option("-f", "--follow", is_flag=True, help="Go on with what is added.")
@click.option("-n", "--lines", type=click.IntRange(0), default=50, show_default=True)
def logs(data_dir: Path, name: str, follow: bool, lines: int) -> None:
    """Show the end of a process's log."""
    if place := remote_place():
        from boreal_cli.remote.logs import show_log

        show_log(place, name, lines, follow=follow)
        return
    from boreal.local.processes import LocalProcesses
    from boreal.observability import log_files

    processes, config = LocalProcesses(data_dir), cluster.load(data_dir)
    if not (is_storage_node(name) and processes.log_path(name).exists()):  # a removed node's stays
        name = _process(config, name)
    path = processes.log_path(name)
    if not path.exists():
        raise BadUsage(f"{name} has no log yet ({path}); `boreal up` starts the cluster")
    position = log_files.extent(path).stop
    for line in processes.last_lines(name, lines):
        click.echo(line)
    if follow:
        _follow(path, position)


def _process(config: ClusterConfig, given: str) -> str:
    from boreal.local.command_lines import check_name
    from boreal_cli.process_names import process_name

    return check_name(config, process_name(config, given))


def _follow(path: Path, position: int) -> None:
    import time

    from boreal.observability import log_files

    while True:
        content, position = log_files.read(path, position)
        click.echo(content, nl=False)
        if not content:
            time.sleep(_FOLLOW_POLL_S)


@click.command()
@cluster_option
@click.argument("name", required=False)
@click.option(
    "--all", "everything", is_flag=True, help="Every process of the fleet: the loss of a region."
)
def kill(data_dir: Path, name: str | None, everything: bool) -> None:
    """Kill -9 a process and its children, as a crash would.

    NAME is sn-1 and so on, an instance, endpoints, replicator, warehouse, or control. zone-a,
    zone-b and zone-c are the storage nodes and the cluster's instances in that zone.
    """
    from boreal.local.processes import LocalProcesses

    config = cluster.load(data_dir)
    if (name is not None) == everything:
        raise BadUsage("name one process, or say --all")
    if name is None:
        if not config.is_first:
            raise BadUsage("--all kills the whole fleet; leave out --cluster")
        from boreal.operations.lifecycle import kill_all

        where = cluster.where_option(data_dir)
        click.echo(f"killed {kill_all(data_dir)} processes. `boreal up{where}` starts them again")
        return
    if name.startswith(_ZONE):
        from boreal.operations.lifecycle import kill_zone

        killed = ", ".join(kill_zone(config, name.removeprefix(_ZONE))) or "nothing"
        where = cluster.where_option(config.fleet.directory)
        click.echo(
            f"killed {killed}. Instances come back by themselves; `boreal up{where}` starts the "
            "storage nodes"
        )
        return
    process = _process(config, name)
    pid = LocalProcesses(data_dir).kill(process)
    click.echo(f"killed {name}, pid {pid}. {_after_kill(config, process)}")


def _after_kill(config: ClusterConfig, name: str) -> str:
    where = cluster.where_option(config.data_dir)
    if name == CONTROL:
        return f"Reads and writes go on without it. Start it with `boreal restart{where} control`"
    if is_proxy(name):
        return "The AWS API starts it again; its clients must reconnect"
    if name in _MEANWHILE:
        return f"It comes back by itself{_MEANWHILE[name]}"
    if name not in config.instance_names:
        return f"Start it with `boreal restart{where} {name}`; it will catch up by itself"
    if config.secondary or len(config.compute) == 1:
        how = "as a reader" if config.secondary else "with a new epoch"
        return f"It comes back by itself, {how}: see `boreal status{where} --watch`"
    return (
        "It comes back by itself, as a reader; if it was the writer, another instance takes over: "
        f"see `boreal status{where} --watch`"
    )


@click.command()
@cluster_option
@click.argument("name")
def pause(data_dir: Path, name: str) -> None:
    """Freeze a process and its children (SIGSTOP), as a hung machine would.

    A frozen writer is replaced after a moment, if there is a reader.
    """
    from boreal.local.processes import LocalProcesses

    LocalProcesses(data_dir).pause(_process(cluster.load(data_dir), name))
    where = cluster.where_option(data_dir)
    click.echo(f"paused {name}. Let it go on with `boreal resume{where} {name}`")


@click.command()
@cluster_option
@click.argument("name")
def resume(data_dir: Path, name: str) -> None:
    """Let a paused process go on."""
    from boreal.local.processes import LocalProcesses

    LocalProcesses(data_dir).resume(_process(cluster.load(data_dir), name))
    click.echo(f"resumed {name}")


@click.command()
@cluster_option
@click.argument("name")
@click.option("--cold", is_flag=True, help="An instance keeps none of the pages on its disk.")
def restart(data_dir: Path, name: str, cold: bool) -> None:
    """Stop a process if it runs, start it, and wait until it does its work.

    An instance does when it takes clients. The writer comes back as a reader if another instance
    took over meanwhile; clients notice less if `boreal failover` moved its role before.
    """
    from boreal.local.command_lines import is_instance
    from boreal.operations.lifecycle import restart as run
    from boreal.operations.pausing import resume as resume_cluster
    from boreal_cli.summary import Terminal

    config = cluster.load(data_dir)
    name = _process(config, name)
    # A reader of a paused cluster that started alone would become the writer.
    if is_instance(name):
        resume_cluster(config)
    run(cluster.load(data_dir), name, Terminal(), cold=cold)


@click.command()
@click.argument("address", metavar="HOST:PORT")
@click.option("--ready", is_flag=True, help="Whether it does its work, not only whether it lives.")
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    default=5,
    show_default=True,
    help="500ms, or a number of seconds.",
)
def health(address: str, ready: bool, timeout_s: float) -> None:
    """Ask one process how it is, by gRPC's health protocol: the probe of containers.

    Succeeds if it answers well. A storage node is asked at its log port, an instance at its
    agent's, the endpoints at their --health-port. `boreal --tls-dir DIR health` says who asks.
    """
    import asyncio

    from boreal.rpc.health import check

    options_given: GlobalOptions = click.get_current_context().find_root().obj
    identity = options_given.identity()
    asyncio.run(check(address, ready=ready, within_s=timeout_s, identity=identity))


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.option("--name", "names", multiple=True, required=True, help="A process: sn-1, db-1, ...")
@click.option(
    "--server-name",
    "server_names",
    multiple=True,
    metavar="HOST",
    help="A name or an address by which clients know the hosts; besides this machine's.",
)
def certificates(directory: Path, names: tuple[str, ...], server_names: tuple[str, ...]) -> None:
    """Make certificates for processes that run elsewhere, and the authority if there is none.

    DIRECTORY/NAME is what process NAME takes as --tls-dir; a name `boreal` is for this command.
    What is there and valid for 30 more days stays. Keep DIRECTORY/ca.key where nobody else reads
    it: it makes members of the cluster, and is needed only where something is made.
    DIRECTORY/ca.crt is for clients, as their sslrootcert.
    """
    from boreal.security.certificates import LOCAL_NAMES, issue

    made = issue(directory, names, server_names=(*LOCAL_NAMES, *server_names))
    kept = [name for name in names if name not in made]
    if made:
        click.echo(f"made {', '.join(made)} in {directory}")
    if kept:
        click.echo(f"{', '.join(kept)}: still good")
