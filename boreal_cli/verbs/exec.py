"""The verb that runs a program against endpoints that behave as Aurora's do."""

from __future__ import annotations

import mmap
import os
import shutil
import signal
from pathlib import Path
from typing import Final

import click

from boreal.client.durations import Timeout
from boreal.command_line.given_options import not_empty, on_command_line
from boreal.command_line.new_cluster_options import new_cluster_options, refuse_new_cluster_options
from boreal.errors import BadUsage
from boreal.model.rehearsal_mark import VARIABLE as MARK_VARIABLE
from boreal.operations import current
from boreal.operations.new_cluster import NewCluster
from boreal_cli.common import cluster_option
from boreal_cli.rehearsal_options import silent_option, stale_dns_option

_ELF_HEADERS_BYTES: Final = 4096


@click.command("exec", context_settings={"allow_interspersed_args": False})
@cluster_option
@click.option(
    "--throwaway",
    is_flag=True,
    help="Run COMMAND on a new, empty cluster with one reader, and delete that afterwards. The "
    "options of `boreal create` apply to it.",
)
@new_cluster_options
@stale_dns_option
@silent_option
@click.option(
    "--reader-lag",
    type=Timeout(),
    default="0",
    help="Keep the cluster's readers this far behind the writer until COMMAND ends, such as "
    "100ms. Use it to find code that does not read its own writes.  [default: no added lag]",
)
@click.option(
    "--addresses",
    is_flag=True,
    help="Give the program loopback addresses instead of AWS-style host names. Use this if "
    "COMMAND starts a program that does not resolve names with glibc, such as most Go "
    "programs.",
)
@click.option(
    "--proxy",
    metavar="NAME",
    callback=not_empty,
    help="Give the program the endpoints of this RDS Proxy of the cluster.",
)
@click.option(
    "--no-redirect",
    is_flag=True,
    help="Let the AWS API and its secrets give the program the cluster's usual endpoints. Use this "
    "for a tool that stores them, such as Terraform.",
)
@click.option(
    "--no-handover",
    is_flag=True,
    help="Proxy the connections, as on Kubernetes, instead of passing their sockets to the "
    "database server.",
)
@click.option(
    "--metrics-port",
    type=click.IntRange(1, 65535),
    help="Serve the endpoints' Prometheus metrics at /metrics on this port.",
)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def exec_(
    *,
    data_dir: Path,
    throwaway: bool,
    new: NewCluster,
    stale_dns: float,
    silent: bool,
    reader_lag: float,
    addresses: bool,
    proxy: str | None,
    no_redirect: bool,
    no_handover: bool,
    metrics_port: int | None,
    command: tuple[str, ...],
) -> None:
    """Run a program against endpoints that behave like Aurora's during a failover.

    Boreal's usual endpoints hold a new connection until the new writer is ready. These endpoints
    refuse the connection instead, and then point to the former writer for a while, although it has
    become a reader.

    COMMAND is the program and its arguments. It receives the endpoints in $DATABASE_URL and
    $DATABASE_READER_URL, and in the environment variables of the engine's own clients. It also
    receives the variables of `boreal aws-env`. The exit code is that of COMMAND. See
    `boreal docs aurora-endpoints`.

    \b
    Examples:
      boreal exec -- ./my-server
      boreal exec --throwaway --engine mysql -- npm test
      boreal exec --silent --stale-dns 30s -- python app.py
      boreal exec --reader-lag 100ms -- pytest
    """
    from boreal.operations.application_login import login_of, proxy_route
    from boreal.operations.rehearsal import (
        Rehearsal,
        application_environment,
        mark_of,
        private_endpoints,
    )

    if (program := shutil.which(command[0])) is None:
        raise BadUsage(f"{command[0][:200]!r} is not a program on PATH, or is not executable")
    if not addresses and has_own_resolver(Path(program)):
        notice = f"{command[0]} does not resolve names with glibc, so it gets addresses instead"
        click.echo(f"note: {notice}", err=True)
        addresses = True
    context = click.get_current_context()
    if not throwaway:
        refuse_new_cluster_options("add --throwaway, or leave it out")
    elif any(on_command_line(context, each) for each in ("data_dir", "cluster_name", "proxy")):
        raise BadUsage(
            "--throwaway makes a new cluster; leave out --data-dir, --cluster and --proxy"
        )
    else:
        from boreal_cli.throwaway import throwaway_cluster

        data_dir = context.with_resource(throwaway_cluster(new))
    config = current.load(data_dir)
    rehearsal = Rehearsal(
        stale_dns_s=stale_dns,
        silent=silent,
        reader_lag_s=reader_lag,
        addresses=addresses,
        handover=not no_handover,
        metrics_port=metrics_port or 0,
    )
    # The context ends only after a throwaway run; otherwise the endpoints end with the program.
    endpoints = context.with_resource(private_endpoints(config, rehearsal))
    login = login_of(config, lambda text: click.echo(f"note: {text}", err=True))
    route = proxy_route(config, proxy, login) if proxy else None
    variables = context.with_resource(application_environment(config, endpoints, login, route))
    if not no_redirect:
        variables |= mark_of(config, endpoints)
    elif variables.get(MARK_VARIABLE, "").startswith("boreal."):  # of an outer `boreal exec`
        del variables[MARK_VARIABLE]
    if throwaway:
        from boreal_cli.throwaway import run_to_end

        context.exit(run_to_end(command, variables))
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and exec keeps that
        signal.signal(number, signal.SIG_DFL)
    os.execve(program, command, variables)  # noqa: S606 - it takes over


def has_own_resolver(program: Path) -> bool:
    """Whether a program resolves host names without the system's glibc: it is written in Go, linked
    statically, or linked with another C library.
    """
    try:
        with (
            program.open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            return content[:4] == b"\x7fELF" and (
                b"/ld-linux" not in content[:_ELF_HEADERS_BYTES]
                or content.find(b"\xff Go buildinf:") >= 0
            )
    except OSError, ValueError:  # it may only be executed, or it is empty
        return False
