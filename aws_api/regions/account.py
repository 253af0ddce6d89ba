"""IAM's records across the linked fleets on this machine, which are one account.

Each record stays in the file of the fleet in which it was created, and every service reads and
changes all those files. So linking and unlinking copy nothing, and a region that is down takes
nobody's keys with it.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from aws_api.records import FILE, FORMAT, Record, Records
from aws_api.regions.peers import Peer, Peers
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage
from boreal.local import aws

_LOCK_ATTEMPTS: Final = 500
_LOCK_RETRY_S: Final = 0.01


@dataclass(frozen=True, slots=True)
class AccountRecords:
    """A combined view of the record stores of linked fleets.

    Of two records with one name, the earlier store's counts.
    """

    stores: Sequence[Records]
    home: Records
    """The store to which new records go."""

    def get[Kind: Record](self, kind: type[Kind], name: str) -> Kind | None:
        """Return the record of that name, if there is one."""
        return next(filter(None, (each.get(kind, name) for each in self.stores)), None)

    def every[Kind: Record](self, kind: type[Kind]) -> list[Kind]:
        """Return all records of a kind, sorted by name."""
        found = {x.name: x for each in reversed(self.stores) for x in each.every(kind)}
        return [found[name] for name in sorted(found)]

    def count(self, kind: type[Record]) -> int:
        """Return the number of records of a kind in all stores, counting duplicate names."""
        return sum(each.count(kind) for each in self.stores)

    def put(self, record: Record) -> None:
        """Insert or replace a record."""
        self._store_of(record).put(record)

    def drop(self, record: Record) -> None:
        """Delete a record."""
        self._store_of(record).drop(record)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Run the block in a transaction of each store. Only a crash between commits splits
        them.
        """
        with ExitStack() as stack:
            for each in self.stores:
                stack.enter_context(each.transaction())
            yield

    def _store_of(self, record: Record) -> Records:
        return next((x for x in self.stores if x.get(type(record), record.name)), self.home)


class Account:
    """The AWS account that linked fleets share. It keeps their record stores open."""

    def __init__(self, region: str, own: Records, peers: Peers) -> None:
        self._region, self._own, self._peers = region, own, peers
        self._opened: dict[Peer, Records] = {}

    def records(self, origin: str = "") -> AccountRecords:
        """The combined records of this fleet and its linked ones.

        New records go to the fleet that has the port of the URL `origin`, or else to this one.
        """
        stores, port = self._stores(), origin.rpartition(":")[2]
        home = next((x for peer, x in self._opened.items() if str(peer.port) == port), self._own)
        return AccountRecords([stores[region] for region in sorted(stores)], home)

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Keep linked fleets' services from changing records during the block. Raises AwsError."""
        stores = self._stores()
        with ExitStack() as stack:
            if len(stores) > 1:
                directory = os.open(stores[min(stores)].path.parent, os.O_RDONLY)
                stack.callback(os.close, directory)
                await _lock(directory)
            yield

    def close(self) -> None:
        """Close the peers' stores."""
        while self._opened:
            self._opened.popitem()[1].close()

    def _stores(self) -> Mapping[str, Records]:
        peers = self._peers.by_region
        for gone in self._opened.keys() - peers.values():
            self._opened.pop(gone).close()
        for peer in peers.values():
            if peer not in self._opened and (store := _open(peer.fleet / aws.NAME / FILE)):
                self._opened[peer] = store
        found = {region: self._opened[x] for region, x in peers.items() if x in self._opened}
        return {**found, self._region: self._own}


def _open(path: Path) -> Records | None:
    """Open a linked fleet's record store; None until its own service has made it in this format."""
    if path.exists():
        with suppress(BadUsage):
            store = Records(path)
            if store.format == FORMAT:
                return store
            store.close()
    return None


async def _lock(descriptor: int) -> None:
    for _ in range(_LOCK_ATTEMPTS):
        with suppress(BlockingIOError):
            return fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        await asyncio.sleep(_LOCK_RETRY_S)
    message = "The service of a linked region holds IAM's records. Resume it, or stop it."
    raise AwsError("ServiceUnavailable", message, status=503)
