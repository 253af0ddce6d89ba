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
from boreal.errors import BadUsage
from boreal.operations import current
from boreal_cli.common import cluster_option
from boreal_cli.rehearsal_options import silent_option, stale_dns_option
from boreal_cli.verbs.aws import with_aws_variables

_ELF_HEADERS_BYTES: Final = 4096


@click.command("exec", context_settings={"allow_interspersed_args": False})
@cluster_option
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
    data_dir: Path,
    stale_dns: float,
    silent: bool,
    reader_lag: float,
    addresses: bool,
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
    docs/aurora-endpoints.md.

    \b
    Examples:
      boreal exec -- ./my-server
      boreal exec --silent --stale-dns 30s -- python app.py
      boreal exec --reader-lag 100ms -- pytest
    """
    from boreal.operations.rehearsal import Rehearsal, application_environment, start

    if (program := shutil.which(command[0])) is None:
        raise BadUsage(f"{command[0][:200]!r} is not a program on PATH, or is not executable")
    if not addresses and has_own_resolver(Path(program)):
        notice = f"{command[0]} does not resolve names with glibc, so it gets addresses instead"
        click.echo(f"note: {notice}", err=True)
        addresses = True
    config = current.load(data_dir)
    rehearsal = Rehearsal(
        stale_dns_s=stale_dns,
        silent=silent,
        reader_lag_s=reader_lag,
        addresses=addresses,
        handover=not no_handover,
        metrics_port=metrics_port or 0,
    )
    variables = application_environment(config, start(config, rehearsal))
    variables = with_aws_variables(variables, current.load(config.fleet.directory))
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
