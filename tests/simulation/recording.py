"""Records what the writers and the storage nodes of a run are given, for the C threads' tests."""

import asyncio
from functools import wraps

from compute_node.shipping.link import StorageLink
from compute_node.shipping.outbox import Outbox
from storage_node.log.append import AppendHandler
from storage_node.log.segment import Segment


def record():
    """Return a list to which each of these calls is added: its machine, a name, its arguments."""
    calls = []

    def watch(owner, method, name, describe):
        real = getattr(owner, method)

        @wraps(real)
        def watched(*arguments):
            calls.append((asyncio.get_running_loop().process.machine, name, describe(*arguments)))
            return real(*arguments)

        setattr(owner, method, watched)

    for method in ("fence", "adopt", "enforce", "fill"):
        watch(Segment, method, method, lambda _, *arguments: arguments)
    watch(AppendHandler, "_stage", "append", lambda _, request: request.SerializeToString())
    watch(Outbox, "push", "wal", lambda _, _start, data: data)
    watch(StorageLink, "_on_response", "ack", lambda link, _: link.address.name)
    return calls
