"""Where else on this machine the ports of a cluster lead somewhere.

AWS's drivers and its API know one port for a cluster: the writer, the readers and each instance
differ by address. Linux has all of 127/8. Where an address is not to be had, only those miss it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local.custom_endpoints import Selection, read_selection
from boreal.loopback import Hosts
from boreal.observability import logs
from control_plane.endpoints.choice import Endpoint
from control_plane.endpoints.server import Entrance, listen

_log = logs.Log()


def by_address(
    hosts: Hosts, writer_port: int, ports: Collection[int], data_dir: Path | None, opened: ExitStack
) -> Iterator[Entrance]:
    """Entrances to each instance at all `ports`. At the writer's port also to the readers, and to
    the custom endpoints of the cluster in `data_dir`.
    """
    wanted: list[tuple[str, int, Endpoint, Callable[[], Selection] | None]] = [
        (hosts.reader, writer_port, Endpoint.READER, None)
    ]
    wanted += [
        (host, port, Endpoint.INSTANCE, partial(Selection, instances=(instance,)))
        for instance, host in hosts.instances.items()
        for port in ports
    ]
    if data_dir:
        wanted += [
            (host, writer_port, Endpoint.CUSTOM, partial(_custom, data_dir, host))
            for host in hosts.custom
        ]
    for host, port, endpoint, among in wanted:
        try:
            listener = opened.enter_context(listen(host, port))
        except OSError as error:
            _log.warning("not every instance has its address", host=host, port=port, why=str(error))
            return
        yield Entrance(listener=listener, endpoint=endpoint, among=among)


def _custom(data_dir: Path, host: str) -> Selection:
    try:
        return read_selection(data_dir, host)
    except BadUsage as error:
        _log.warning("a custom endpoint leads nowhere", host=host, why=error.message)
        return Selection()
