"""The part of `boreal verify` that compares the rows of each reader with the writer's."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from rich.console import Console
from rich.text import Text

from boreal.client.control import ControlClient, Place, command_identity
from boreal.comparison.server import Pair, Table
from boreal.comparison.table import Verdict, catch_up, compare_table
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.engines import MYSQL
from boreal.errors import BadUsage, BorealError, Failed, Refused, Unreachable
from boreal.local.cluster import ClusterConfig, where_option
from boreal.names import HOST, MASTER_USER
from boreal.rpc.generated import compute_pb2
from boreal.rpc.identity import AUTHORITY_FILE
from boreal.system.environment import own_conninfo
from boreal_cli.login import Login
from boreal_cli.remote.addresses import cluster_address, entry_of, instance_address

_WATCH_S: Final = 2.0
_RETRY_S: Final = 0.25
_RESTART_S: Final = 30.0
"""How long a reader that does not serve is waited for. It may be starting, as after a failover."""


@dataclass(slots=True)
class Totals:
    """The results of comparing the readers with the writer. A table counts once for each reader."""

    readers: list[str] = field(default_factory=list)
    """The names of the readers that were compared completely."""
    equal: int = 0
    different: int = 0
    left_out: int = 0
    """How many tables and readers could not be compared."""


async def instance_logins(place: Place) -> dict[str, Login]:
    """The login for each instance, by name; empty if there is no reader. Raises BadUsage."""
    if isinstance(place, ClusterConfig):
        login = Login(engine=place.engine, host=HOST, port=0, password=place.password)
        logins = {str(each.name): replace(login, port=each.postgres_port) for each in place.compute}
        return logins if len(logins) > 1 else {}
    from boreal_cli.remote.password import log_in  # loads botocore

    entry = await entry_of(place)
    names = [each.name for each in entry.spec.instances if not each.deleting]
    if len(names) <= 1:
        return {}
    try:
        addresses = {name: instance_address(entry, name) for name in names}
        login = await log_in(place, entry, cluster_address(entry))
    except BadUsage as error:
        raise BadUsage(f"{error.message}. --no-readers compares only the pages") from error
    return {name: replace(login, host=host, port=port) for name, (host, port) in addresses.items()}


class ReaderComparison:
    """Compares the rows of each of a cluster's readers with the writer's."""

    def __init__(
        self,
        place: Place,
        logins: Mapping[str, Login],
        remote: ControlClient,
        writer: str,
        console: Console,
    ) -> None:
        self._place = place
        self._logins = logins
        self._remote = remote
        self._writer = writer
        self._console = console
        self._totals = Totals()
        self._compared: set[tuple[str, Table]] = set()

    async def run(self) -> Totals:
        """Compare each reader, and return the totals."""
        for name in sorted(set(self._logins) - {self._writer}):
            try:
                await self._across_restarts(name)
            except (Unreachable, Refused) as error:
                self._skip(f"{name}: its rows were skipped: {error.message}")
            except BorealError as error:
                self._fail(f"{name}: its rows were not compared: {error.message}")
        return self._totals

    async def _across_restarts(self, name: str) -> None:
        """Compare one reader's rows with the writer's, waiting a while if it does not serve."""
        timeout = None
        while True:
            try:
                return await self._while_serving(name)
            except Unreachable:
                timeout = timeout or LoadAwareTimeout(_RESTART_S)
                if timeout.is_over():
                    raise
            await asyncio.sleep(_RETRY_S)

    async def _while_serving(self, name: str) -> None:
        """Compare one reader's rows with the writer's, for as long as both keep serving in their
        roles.

        A scan may take any time, so the instances' agents are polled instead of using a timeout.
        """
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
        pair = self._open(self._logins[self._writer], self._logins[name])
        try:
            await catch_up(pair)
            for table in sorted(await pair.source.tables() | await pair.replica.tables()):
                if (name, table) not in self._compared:
                    await self._compare_table(pair, name, table)
                    self._compared.add((name, table))
            self._totals.readers.append(name)
        finally:
            await pair.aclose()

    async def _compare_table(self, pair: Pair, name: str, table: Table) -> None:
        subject = f"{name}: {table}"
        try:
            match (await compare_table(pair, table)).verdict:
                case Verdict.EQUAL:
                    self._totals.equal += 1
                case Verdict.CHANGING:
                    self._skip(f"{subject} was skipped: it is locked, or changes too fast")
                case Verdict.DIFFERENT:
                    await self._check_roles(name)  # a deposed writer differs too
                    self._totals.different += 1
                    self._print(f"{subject} has other rows than on the writer", "red")
                    self._print(
                        f"  {self._restart(name)} starts the reader from the volume again", "red"
                    )
        except Unreachable:
            raise
        except Refused as error:
            self._skip(f"{subject} was skipped: {error.message}")
        except Failed as error:
            self._fail(f"{subject} was not compared: {error.message}")

    def _open(self, *logins: Login) -> Pair:
        """Build the pair of servers to compare, from the writer's and a reader's login.

        Only the engine's own driver is imported.
        """
        if logins[0].engine != MYSQL:
            from boreal.engines.postgres.compared_server import PostgresServer, connector

            options = {
                "application_name": "boreal_verify",
                "client_encoding": "SQL_ASCII",
                # The planner calls the functions of other roles' indexes.
                "options": "-c boreal.run_as_owner=on -c boreal.bypass_rls=on",
            }
            primary, standby = (
                PostgresServer(connector(own_conninfo(each.dsn, **options)), row_versions=True)
                for each in logins
            )
            return Pair(
                source=primary, replica=standby, has_applied=standby.has_replayed, narrows=True
            )
        from boreal.engines.mysql.compared_server import MysqlServer

        tls = None
        if identity := command_identity(self._place):
            tls = ssl.create_default_context(cafile=identity.directory / AUTHORITY_FILE)
            # Only the fleet's authority is trusted. Its older certificates lack instance endpoints.
            tls.check_hostname = False
        writer, reader = (
            MysqlServer(MASTER_USER, each.password, host=each.host, port=each.port, ssl=tls)
            for each in logins
        )
        return Pair(source=writer, replica=reader, has_applied=reader.has_executed, narrows=True)

    def _restart(self, name: str) -> str:
        if isinstance(self._place, ClusterConfig):
            return f"`boreal restart{where_option(self._place.data_dir)} {name}`"
        return "`docker restart` or `kubectl delete pod`"

    def _skip(self, line: str) -> None:
        self._totals.left_out += 1
        self._print(line, "yellow")

    def _fail(self, line: str) -> None:
        self._totals.left_out += 1
        self._print(line, "red")

    def _print(self, line: str, style: str) -> None:
        printable = line.encode(errors="surrogateescape").decode(errors="backslashreplace")
        self._console.print(Text(printable, style), soft_wrap=True)
