"""An etcd member that lost its disk rejoins as a new member.

Method: three real members, started as a pod's containers are.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path

import pytest

from boreal.errors import Unreachable
from boreal.rpc.generated import etcd_pb2
from control_plane.ha.etcd import Etcd, EtcdAddress
from control_plane.ha.member import MemberStatus, member_status
from tests.support.ports import free_ports
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until_async

needs_etcd = needs("etcd")


async def answered[Answer](call: Callable[[], Answer]) -> Answer:
    """An election may take several rounds, and so longer than one call waits."""
    while True:
        with suppress(Unreachable):
            return await asyncio.to_thread(call)


class Trio:
    """Three members of etcd, each with a directory."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._ports = free_ports(6)
        self._processes: dict[int, asyncio.subprocess.Process] = {}
        members = ",".join(f"127.0.0.1:{port}" for port in self._ports[:3])
        self.url = f"etcd://{members}"

    def _peer(self, number: int) -> str:
        return f"http://127.0.0.1:{self._ports[3 + number]}"

    async def start(self, number: int) -> None:
        peer, home = self._peer(number), self._home / f"{number}"
        file = self._home / f"{number}.env"
        joining = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "control_plane.ha.member", "--insecure"),
            *(f"--state={self.url}", f"--peer-url={peer}", f"--data-dir={home}", str(file)),
        )
        assert await joining.wait() == 0
        join = re.fullmatch(r"JOIN='(.*)'\n", file.read_text())
        assert join is not None
        await self.start_etcd(number, join[1])

    async def start_etcd(self, number: int, *options: str) -> asyncio.subprocess.Process:
        client = f"http://127.0.0.1:{self._ports[number]}"
        peer, home = self._peer(number), self._home / f"{number}"
        self._processes[number] = await asyncio.create_subprocess_exec(
            *("etcd", f"--name=etcd-{number}", f"--data-dir={home}", "--log-level=error"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            f"--initial-cluster={','.join(f'etcd-{n}={self._peer(n)}' for n in range(3))}",
            *options,
        )
        return self._processes[number]

    async def kill(self, number: int) -> None:
        process = self._processes.pop(number)
        process.kill()
        await process.wait()

    def lose_disk(self, number: int) -> None:
        shutil.rmtree(self._home / f"{number}")

    async def close(self) -> None:
        for number in list(self._processes):
            await self.kill(number)


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[Trio]:
    trio = Trio(tmp_path)
    yield trio
    await trio.close()


@needs_etcd
@pytest.mark.long
async def test_a_member_without_its_disk_joins_again(trio: Trio) -> None:
    async with asyncio.timeout(2 * TIMEOUT_S):
        await asyncio.gather(*(trio.start(number) for number in range(3)))
        etcd = Etcd(EtcdAddress.parse(trio.url), None)

        async def all_started() -> bool:
            return sum(bool(each.clientURLs) for each in await answered(etcd.members)) == 3

        await until_async(all_started)
        numbers = {each.ID for each in await answered(etcd.members)}
        await trio.kill(1)
        trio.lose_disk(1)
        refused = await trio.start_etcd(1)  # as when the others could not be reached in time
        assert await refused.wait() != 0
        await trio.start(1)
        await until_async(all_started)
        assert len({each.ID for each in await answered(etcd.members)} - numbers) == 1
        await trio.kill(0)  # so that the new one's vote is needed
        assert await answered(lambda: etcd.grant(60))
        await trio.start(0)  # with its disk: as the one it was
        await until_async(all_started)
        assert len({each.ID for each in await answered(etcd.members)} - numbers) == 1
        etcd.close()


@pytest.mark.parametrize(
    ("name", "client_urls", "expected"),
    [
        ("etcd-1", ["http://c"], MemberStatus.LOST),
        ("etcd-1", [], MemberStatus.FIRST),
        ("", [], MemberStatus.EXPECTED),
    ],
)
def test_what_the_others_take_it_for(
    name: str, client_urls: list[str], expected: MemberStatus
) -> None:
    other = etcd_pb2.Member(ID=1, name="etcd-0", peerURLs=["http://a"], clientURLs=["http://d"])
    own = etcd_pb2.Member(ID=2, name=name, peerURLs=["http://b"], clientURLs=client_urls)
    assert member_status([other, own], "http://b") is expected
    assert member_status([other], "http://b") is MemberStatus.REMOVED
