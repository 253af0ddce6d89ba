"""`python -m control_plane.ha.member`: what a member of etcd does before it starts.

A member that lost its disk has forgotten for whom it voted. Started again under its old number it
could vote twice, so etcd refuses it. Here it has itself removed and added as another one.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Sequence
from enum import Enum
from pathlib import Path
from typing import Final

import click

from boreal.errors import BorealError, Unreachable
from boreal.names import ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.rpc.generated import etcd_pb2
from boreal.rpc.options import identity_of, identity_options
from control_plane.ha.etcd import STATE_HELP, Etcd, EtcdAddress

_WITHIN_S: Final = 60.0
"""Members take no other one before they have known each other for five seconds."""

_JOINS: Final = "--initial-cluster-state=existing"
_STARTS: Final = "--log-level=info"
"""Its default: there is to be an option in any case."""

_log = logs.Log()


class Standing(Enum):
    """What the others take a member for that has nothing on its disk."""

    FIRST = "it starts for the first time, as they did"
    LOST = "it was there, and has lost its disk"
    REMOVED = "it is none of them"
    EXPECTED = "it was added, and has not started yet"


def standing(members: Iterable[etcd_pb2.Member], peer_url: str) -> Standing:
    """Read it from their list. Pure."""
    own = next((each for each in members if peer_url in each.peerURLs), None)
    if own is None:
        return Standing.REMOVED
    if not own.name:
        return Standing.EXPECTED
    return Standing.LOST if own.clientURLs else Standing.FIRST


def join(etcd: Etcd, peer_url: str) -> bool:
    """Have the others expect a member with an empty disk; False: there are none yet.

    They may need some seconds to agree. Unreachable: too few of them are there.
    """
    deadline = time.monotonic() + _WITHIN_S
    while True:
        try:
            members = etcd.members()
        except Unreachable:
            return False
        try:
            return _join(etcd, members, peer_url)
        except Unreachable:
            if time.monotonic() > deadline:
                raise


def _join(etcd: Etcd, members: Sequence[etcd_pb2.Member], peer_url: str) -> bool:
    """Can be repeated after every step."""
    found = standing(members, peer_url)
    _log.info("the other members answer", standing=found.value)
    if found is Standing.LOST:
        etcd.remove_member(next(each.ID for each in members if peer_url in each.peerURLs))
    if found in {Standing.LOST, Standing.REMOVED}:
        etcd.add_member(peer_url)
    return found is not Standing.FIRST


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--state", "address", required=True, metavar="URL", help=STATE_HELP)
@click.option("--peer-url", required=True, metavar="URL", help="Where other members reach it.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Where it keeps everything.",
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@identity_options
def main(
    address: str, peer_url: str, data_dir: Path, file: Path, tls_dir: Path | None, insecure: bool
) -> None:
    """Have the other members expect this one, and write to FILE a variable, JOIN: the option with
    which etcd is to start besides its others."""
    logs.configure("etcd")
    try:
        joins = False
        if not (data_dir / "member").exists():
            etcd = Etcd(EtcdAddress.parse(address), identity_of(tls_dir, insecure=insecure))
            joins = join(etcd, peer_url)
            etcd.close()
        file.write_text(f"JOIN='{_JOINS if joins else _STARTS}'\n")
    except (BorealError, OSError) as error:
        _log.error("this member cannot join the others", why=str(error))
        sys.exit(1)


if __name__ == "__main__":
    main()
