"""The ports of a cluster's private endpoints, which its IAM tokens may be signed for.

The host names of `boreal exec` are valid with any port. Its loopback addresses are also those of
the usual endpoints, for which a token with a wrong port must fail as it does on AWS. So each such
port is recorded as an empty file, which the cluster's agents look for.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

_PREFIX: Final = "port-"


def record(directory: Path, port: int, is_free: Callable[[int], bool]) -> None:
    """Record a port at which private endpoints serve, and forget those that are free again."""
    directory.mkdir(mode=0o700, exist_ok=True)
    for each in filter(is_free, _recorded(directory)):
        (directory / f"{_PREFIX}{each}").unlink(missing_ok=True)
    (directory / f"{_PREFIX}{port}").touch()


def addresses(directory: Path, usual: Iterable[str]) -> list[str]:
    """Combine the hosts of the `usual` HOST:PORT addresses with each recorded port."""
    hosts = {each.rpartition(":")[0] for each in usual} - {""}
    return [f"{host}:{port}" for port in _recorded(directory) for host in hosts]


def _recorded(directory: Path) -> list[int]:
    return [int(each.name.removeprefix(_PREFIX)) for each in directory.glob(f"{_PREFIX}[0-9]*")]
