"""Compares each reader in turn, and prints what differs or was left out."""

from __future__ import annotations

import asyncio
import ssl
from dataclasses import dataclass, field
from typing import Final

from rich.console import Console
from rich.text import Text

from boreal.client.control import ControlClient
from boreal.engines import MYSQL
from boreal.errors import BorealError, Failed, Refused, Unreachable
from boreal.local.cluster import ClusterConfig, where_option
from boreal.rpc.generated import compute_pb2
from boreal.rpc.identity import AUTHORITY_FILE
from boreal_cli.reader_rows.comparison import Verdict, catch_up, compare_table
from boreal_cli.reader_rows.instance import Instance, Table

_WATCH_S: Final = 2.0


@dataclass(slots=True)
class Totals:
    """Tables are counted once for each reader."""

    readers: list[str] = field(default_factory=list)
    """Those that were compared to the end."""
    equal: int = 0
    different: int = 0
    errors: int = 0
    skipped: int = 0
    """Tables and readers that were left out for a reason that is no sign of a fault."""


class ReaderComparison:
    """One run over the readers of a cluster."""

    def __init__(
        self, config: ClusterConfig, remote: ControlClient, writer: str, console: Console
    ) -> None:
        self._config = config
        self._remote = remote
        self._writer = writer
        self._console = console
        self._totals = Totals()

    async def run(self) -> Totals:
        """A reader that takes no clients shows no wrong rows, so it is only skipped."""
        for name in sorted(set(self._config.instance_names) - {self._writer}):
            try:
                await self._while_serving(name)
            except (Unreachable, Refused) as error:
                self._skip(f"{name}: its rows were skipped: {error.message}")
            except BorealError as error:
                self._fail(f"{name}: its rows were not compared: {error.message}")
        return self._totals

    async def _while_serving(self, name: str) -> None:
        """A scan may take any time, so the agents are asked whether to go on waiting."""
        await self._check_roles(name)
        comparing = asyncio.create_task(self._compare_reader(name))
        try:
            while not (await asyncio.wait({comparing}, timeout=_WATCH_S))[0]:
                await self._check_roles(name)
            comparing.result()
        finally:
            while comparing.cancel():  # after the first time, psycopg waits for the server
                await asyncio.wait({comparing}, timeout=_WATCH_S)

    async def _check_roles(self, reader: str) -> None:
        roles = {self._writer: compute_pb2.WRITER, reader: compute_pb2.READER}
        found = await self._remote.instances(list(roles))
        for name, role in roles.items():
            if name not in found or found[name].state != role or not found[name].takes_clients:
                raise Unreachable(f"{name} does not serve, or has another role now")

    async def _compare_reader(self, name: str) -> None:
        writer, reader = self._open(self._writer), self._open(name)
        try:
            await catch_up(reader, await writer.position())
            for table in sorted(await writer.tables() | await reader.tables()):
                await self._compare_table(writer, reader, name, table)
            self._totals.readers.append(name)
        finally:
            await writer.close()
            await reader.close()

    async def _compare_table(
        self, writer: Instance, reader: Instance, name: str, table: Table
    ) -> None:
        subject = f"{name}: {'.'.join(table)}"
        try:
            match await compare_table(writer, reader, table):
                case Verdict.EQUAL:
                    self._totals.equal += 1
                case Verdict.CHANGING:
                    self._skip(f"{subject} was skipped: it is locked, or changes too fast")
                case Verdict.DIFFERENT:
                    await self._check_roles(name)  # a deposed writer differs too
                    self._totals.different += 1
                    restart = f"boreal restart{where_option(self._config.data_dir)} {name}"
                    self._print(f"{subject} has other rows than on the writer", "red")
                    self._print(f"  `{restart}` starts the reader from the volume again", "red")
        except Unreachable:
            raise
        except Refused as error:
            self._skip(f"{subject} was skipped: {error.message}")
        except Failed as error:
            self._fail(f"{subject} was not compared: {error.message}")

    def _open(self, name: str) -> Instance:
        """Only the engine's own driver is imported."""
        config = self._config
        if config.engine != MYSQL:
            from boreal_cli.reader_rows.postgres import PostgresInstance

            return PostgresInstance(config.instance_dsn(name))
        from boreal_cli.reader_rows.mysql import MysqlInstance

        authority = config.fleet.command_tls_dir / AUTHORITY_FILE
        tls = None if config.fleet.insecure else ssl.create_default_context(cafile=authority)
        return MysqlInstance(config.instance(name).postgres_port, config.password, tls)

    def _skip(self, line: str) -> None:
        self._totals.skipped += 1
        self._print(line, "yellow")

    def _fail(self, line: str) -> None:
        self._totals.errors += 1
        self._print(line, "red")

    def _print(self, line: str, style: str) -> None:
        printable = line.encode(errors="surrogateescape").decode(errors="backslashreplace")
        self._console.print(Text(printable, style), soft_wrap=True)
