"""One command's connection to a fleet's AWS API."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager

from boreal.client.aws import AwsClient
from boreal.client.control import Place
from boreal.client.integrations import Integration, Integrations
from boreal.client.warehouse import Warehouse
from boreal.errors import BadUsage, BorealError
from boreal.installation.extras import wait_for_installation
from boreal.local import running_release
from boreal.local.cluster import ClusterConfig, where_option
from boreal.operations.aws import environment
from boreal.operations.printable import printable


class Session:
    """The clients of a fleet's AWS API for one command.

    `where` has the command-line options that select the fleet, for commands suggested to the user.
    """

    def __init__(self, aws: AwsClient, where: str) -> None:
        self.aws = aws
        self.where = where
        self.integrations = Integrations(aws)
        self.warehouse = Warehouse(aws)

    def command(self, verb: str, *arguments: str) -> str:
        """A `boreal` command line for this fleet, to suggest to the user for pasting into a
        shell.
        """
        return printable(f"boreal {verb}{self.where} {shlex.join(arguments)}".rstrip())

    def find(self, name: str | None) -> Integration:
        """Find the integration with this name or id, or else the only one. Raises BadUsage."""
        listed = self.integrations.listed()
        if not listed:
            create = self.command("integration create")
            raise BadUsage(f"there is no integration; `{create}` makes one")
        found = [
            each for each in listed if not name or name.lower() in (each.name.lower(), each.id)
        ]
        if len(found) == 1:
            return found[0]
        problem = f"there is no integration {name[:80]!r}" if name else "name an integration"
        raise BadUsage(f"{problem}; there are: {', '.join(each.name for each in listed)}")


@contextmanager
def connected(place: Place) -> Iterator[Session]:
    """Open a session with the fleet's AWS API. A local fleet's is started if necessary."""
    where = ""
    if isinstance(place, ClusterConfig):
        running_release.check(place.fleet.directory)
        wait_for_installation()  # or the AWS API would, without a word and past a call's timeout
        where = where_option(place.fleet.directory)
    with closing(AwsClient(environment(place))) as aws:
        try:
            yield Session(aws, where)
        except BorealError as error:
            error.message = printable(error.message)  # it may quote users' names and values
            raise
