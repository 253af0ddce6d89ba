"""The output of `boreal up`: a line for each phase, and a summary at the end."""

from __future__ import annotations

import shlex
import time
from contextlib import AbstractContextManager

import click

from boreal.engines import MYSQL, majors
from boreal.engines.postgres.installation import client_program
from boreal.local.cluster import ClusterConfig, where_option
from boreal.names import DATABASES
from boreal.operations.reporter import ShowProgress
from boreal.system.advice import advice


class Terminal:
    """Prints progress to the terminal."""

    def __init__(self, *, err: bool = False) -> None:
        self._began = time.monotonic()
        self._err = err

    @property
    def elapsed_s(self) -> float:
        """The seconds since this reporter was created."""
        return time.monotonic() - self._began

    def phase(self, text: str, seconds: float) -> None:
        """Print one line for a finished phase, with its duration."""
        click.echo(f"  {text:<52}{seconds:6.1f} s", err=self._err)

    def progress(self) -> AbstractContextManager[ShowProgress]:
        """Return a context manager that shows a progress bar, and yields the function that updates
        it.
        """
        from boreal_cli.backups.progress import progress_bar  # loads rich

        return progress_bar(in_bytes=True)

    def notice(self, text: str) -> None:
        """Print a highlighted note."""
        click.secho(f"  note: {advice(text)}", fg="yellow", err=self._err)


def card(config: ClusterConfig) -> str:
    """The closing summary of `boreal up`: connection strings and next steps, ready to be copied."""
    where = where_option(config.data_dir)
    rows = _of_secondary(config, where) if config.secondary else _of_writer(config, where)
    return "\n" + "\n".join(f"  {label:<8}{value}" for label, value in rows) + "\n"


def _of_secondary(config: ClusterConfig, where: str) -> tuple[tuple[str, str], ...]:
    client = "mysql" if config.engine == MYSQL else "psql"
    reading = (("readers", config.reader_dsn), (client, f"boreal {client}{where}"))
    return (
        ("region", f"{config.fleet.region}, a {'' if config.compute else 'headless '}secondary"),
        *(reading if config.compute else (("readers", f"boreal add-reader{where}"),)),
        ("writes", f"{config.global_dsn}   (the global endpoint)"),
        ("status", f"boreal global status{where}"),
        ("logs", str(config.data_dir / "logs")),
        ("try", f"boreal global switchover{where} --to {config.fleet.region}"),
        ("stop", f"boreal down{where}"),
    )


def _of_writer(config: ClusterConfig, where: str) -> tuple[tuple[str, str], ...]:
    readers = len(config.compute) > 1
    name = config.instance_names[0]
    return (
        ("DSN", config.dsn),
        *((("readers", config.reader_dsn),) if readers else ()),
        *_clients(config, where),
        *_backups(config, where),
        ("status", f"boreal status{where} --watch"),
        ("logs", f"{config.data_dir / 'logs'}   (boreal logs{where} {name} -f)"),
        ("try", f"boreal kill{where} {config.fleet.storage_names[0]}   and see no client fail"),
        *(_with_readers(where) if readers else _alone(where, name)),
        ("stop", f"boreal down{where}"),
    )


def _clients(config: ClusterConfig, where: str) -> tuple[tuple[str, str], ...]:
    if config.engine == MYSQL:
        return (
            ("mysql", f"boreal mysql{where}"),
            ("dump", f"boreal mysqldump{where} {DATABASES[MYSQL]} > FILE"),
        )
    psql = client_program("psql", majors.numbered(config.major))
    return (
        ("psql", f"{shlex.quote(str(psql))} '{config.dsn}'"),
        ("", f"boreal psql{where}"),
        ("dump", f"boreal pg_dump{where} > FILE   (also pg_restore and pgbench)"),
    )


def _backups(config: ClusterConfig, where: str) -> tuple[tuple[str, str], ...]:
    if not (config.fleet.archive_url or config.fleet.retention_days):
        return ()
    archive = config.fleet.archive_url or "in the data directory, and lost with its disk"
    return (("archive", f"{archive}   (boreal backups{where})"),)


def _with_readers(where: str) -> tuple[tuple[str, str], ...]:
    return (("", f"boreal failover{where}   and see a reader take over, with no commit lost"),)


def _alone(where: str, name: str) -> tuple[tuple[str, str], ...]:
    return (
        ("", f"boreal kill{where} {name}   and see it restart, with no commit lost"),
        ("", f"boreal add-reader{where}   and read from it at once"),
    )
