"""The verbs for one process: logs, kill, pause, resume, restart; its health and certificates."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.client.durations import Timeout
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.names import CONTROL, ENDPOINTS, REPLICATOR, WAREHOUSE, is_proxy, is_storage_node
from boreal_cli.common import GlobalOptions, cluster_option, remote_place

if TYPE_CHECKING:
    from boreal.security.log_key import LogKey

_FOLLOW_POLL_S = 0.1
_ZONE = "zone-"
_MEANWHILE = {
    ENDPOINTS: "; open connections are not affected",
    REPLICATOR: ", and backups and replication continue where they were",
    WAREHOUSE: ", and integrations continue where they were",
}


@click.command()
@cluster_option
@click.argument("name")
@click.option(
    "-f", "--follow", is_flag=True, help="Keep running, and print new lines as they are written."
)
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(0),
    default=50,
    show_default=True,
    help="Print this many lines.",
)
def logs(data_dir: Path, name: str, follow: bool, lines: int) -> None:
    """Print the last lines of a process's log.

    NAME is an instance such as db-1, a storage node such as sn-1, or one of control, endpoints,
    replicator, warehouse and aws.

    \b
    Examples:
      boreal logs db-1
      boreal logs sn-1 --lines 200 --follow
    """
    if place := remote_place():
        from boreal_cli.remote.logs import show_log

        show_log(place, name, lines, follow=follow)
        return
    from boreal.local.processes import LocalProcesses
    from boreal.observability import log_files
    from boreal.security.log_key import UNREADABLE

    processes, config = LocalProcesses(data_dir), cluster.load(data_dir)
    if not (is_storage_node(name) and processes.log_path(name).exists()):  # a removed node's stays
        name = _process(config, name)
    path = processes.log_path(name)
    if not path.exists():
        raise BadUsage(f"{name} has no log yet ({path}); `boreal up` starts the cluster")
    position = log_files.extent(path).stop
    last = processes.last_lines(name, lines)
    if UNREADABLE in last:
        _unlock(processes.log_key)
    for line in last:
        click.echo(line)
    if follow:
        _follow(path, position, processes.log_key)


def _unlock(key: LogKey) -> None:
    try:
        key.unlock()
    except BadUsage as error:
        where = cluster.where_option(key.file.parent)
        raise BadUsage(
            f"this log is encrypted: {error.message}. If the master key has moved, name its file "
            f"with `boreal up{where} --master-key FILE`"
        ) from error


def _process(config: ClusterConfig, given: str) -> str:
    from boreal.local.command_lines import check_name
    from boreal_cli.process_names import process_name

    return check_name(config, process_name(config, given))


def _follow(path: Path, position: int, key: LogKey) -> None:
    import time

    from boreal.observability import log_files
    from boreal.security.encrypted_output import decrypt_lines

    unfinished = b""
    while True:
        content, position = log_files.read(path, position)
        lines, newline, unfinished = (unfinished + content).rpartition(b"\n")
        click.echo(decrypt_lines(lines + newline, key), nl=False)
        if not content:
            time.sleep(_FOLLOW_POLL_S)


@click.command()
@cluster_option
@click.argument("name", required=False)
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="Kill every process of the fleet, to simulate the loss of a region.",
)
def kill(data_dir: Path, name: str | None, everything: bool) -> None:
    """Kill a process and its children with SIGKILL, to simulate a crash.

    NAME is an instance such as db-1, a storage node such as sn-1, or one of control, endpoints,
    replicator and warehouse. The names zone-a, zone-b and zone-c select all storage nodes and all
    of the cluster's instances in that zone.

    \b
    Examples:
      boreal kill db-1
      boreal kill zone-a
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
        return (
            f"Reads and writes continue without it. Start it with `boreal restart{where} control`"
        )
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
    """Freeze a process and its children with SIGSTOP, to simulate a hung machine.

    NAME is a process such as db-1 or sn-1, as `boreal status` shows it. If you freeze the writer
    and the cluster has a reader, the cluster fails over. `boreal resume` continues the process.

    \b
    Examples:
      boreal pause sn-1
    """
    from boreal.local.processes import LocalProcesses

    LocalProcesses(data_dir).pause(_process(cluster.load(data_dir), name))
    where = cluster.where_option(data_dir)
    click.echo(f"paused {name}. Continue it with `boreal resume{where} {name}`")


@click.command()
@cluster_option
@click.argument("name")
def resume(data_dir: Path, name: str) -> None:
    """Continue a process that `boreal pause` froze, with SIGCONT.

    NAME is the name that you gave to `boreal pause`.

    \b
    Examples:
      boreal resume sn-1
    """
    from boreal.local.processes import LocalProcesses

    LocalProcesses(data_dir).resume(_process(cluster.load(data_dir), name))
    click.echo(f"resumed {name}")


@click.command()
@cluster_option
@click.argument("name")
@click.option(
    "--cold",
    is_flag=True,
    help="Discard the instance's page cache on disk, so that it reads every page from the "
    "storage nodes again.",
)
def restart(data_dir: Path, name: str, cold: bool) -> None:
    """Restart a process, or start it if it is not running.

    NAME is a process such as db-1, sn-1 or control, as `boreal status` shows it. The command waits
    until the process is ready; an instance is ready when it accepts connections.

    A restarted writer comes back as a reader if another instance was promoted in the meantime. To
    shorten the interruption for clients, run `boreal failover` before you restart the writer.

    \b
    Examples:
      boreal restart sn-1
      boreal restart db-2 --cold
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
@click.option(
    "--ready",
    is_flag=True,
    help="Check that the process is ready to serve, not only that it is alive.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    default=5,
    show_default=True,
    help="Fail after this long. Give a duration such as 500ms, or a number of seconds.",
)
def health(address: str, ready: bool, timeout_s: float) -> None:
    """Check the health of one process, for example as a container probe.

    The command uses the gRPC health checking protocol, and succeeds if the process is healthy.
    HOST:PORT is a storage node's log port, the port of an instance's agent, or the --health-port of
    the endpoints process. Give the client certificate with --tls-dir before the command's name.

    \b
    Examples:
      boreal --tls-dir tls/boreal health 127.0.0.1:7000 --ready
    """
    import asyncio

    from boreal.rpc.health import check

    options_given: GlobalOptions = click.get_current_context().find_root().obj
    identity = options_given.identity()
    asyncio.run(check(address, ready=ready, within_s=timeout_s, identity=identity))


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.option(
    "--name",
    "names",
    multiple=True,
    required=True,
    help="Create a certificate for the process with this name, such as sn-1 or db-1. You can "
    "repeat this option.",
)
@click.option(
    "--server-name",
    "server_names",
    multiple=True,
    metavar="HOST",
    help="Add this host name or IP address, which clients connect to, to the server "
    "certificates. The local machine's names are always included. You can repeat this "
    "option.",
)
def certificates(directory: Path, names: tuple[str, ...], server_names: tuple[str, ...]) -> None:
    """Create TLS certificates for the processes of a remote fleet.

    The certificates are written to DIRECTORY, where a certificate authority is created if there is
    none. Pass DIRECTORY/NAME as --tls-dir to the process NAME; use the name `boreal` for this
    command's own certificate. Existing certificates that are valid for at least 30 more days are
    kept.

    Clients use DIRECTORY/ca.crt as their sslrootcert. Keep DIRECTORY/ca.key secret: anyone who has
    it can issue certificates that the fleet trusts. It is needed only to create certificates. See
    `boreal docs keys`.

    \b
    Examples:
      boreal certificates tls --name boreal --name control --name sn-1
    """
    from boreal.security.certificates import LOCAL_NAMES, issue

    made = issue(directory, names, server_names=(*LOCAL_NAMES, *server_names))
    kept = [name for name in names if name not in made]
    if made:
        click.echo(f"made {', '.join(made)} in {directory}")
    if kept:
        click.echo(f"{', '.join(kept)}: still valid")
