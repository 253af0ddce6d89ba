"""Keeps the peer's status on a gRPC call that streams its requests.

If a call ends while a request is being written, grpc.aio replaces its status by "INTERNAL: Internal
error from Core". A refusal such as StaleEpoch, or a broken connection, would then look like a bug.
gRPC has no option for this, so the workaround uses one private attribute.
"""

from __future__ import annotations

from typing import Any


def keep_peer_status[Call](call: Call) -> Call:
    """Make a failed write on a new `call` wait for the call's own status, and raise that.

    The status follows the last response, so write in another task than the one that reads those.
    """
    attributes = vars(call)
    attributes["_cython_call"] = _CoreCall(attributes["_cython_call"])
    return call


class _CoreCall:
    """A proxy for gRPC's native call object that keeps a failed write from replacing the call's
    status.
    """

    def __init__(self, call: object) -> None:
        self._call = call

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    def set_internal_error(self, _text: str) -> None:
        """Ignore gRPC's attempt to overwrite the call's status. A write fails only on a call that
        has ended, which has a status.
        """
