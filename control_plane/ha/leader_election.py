"""Which control plane leads: the one whose lease holds a key of etcd.

A leader that was superseded may not know it yet, because it slept, or was cut off. It cannot
decide anything then: every change of the state is conditional on that key (`shared_shelf`). What it
still tells is what was decided before, under epochs that the storage nodes know to be over.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.generated import etcd_pb2
from control_plane.ha.etcd import Etcd, EtcdAddress
from control_plane.ha.etcd_backend import has_state

TTL_S: Final = 2
"""etcd grants no shorter lease with its own defaults. So long nobody leads after a leader died."""
_RENEW_S: Final = 0.5

_log = logs.Log()


def leader_key(prefix: str) -> bytes:
    """It has the name of the control plane that leads, for as long as one does."""
    return f"{prefix}leader".encode()


class Leadership:
    """Being the leader. Ends with `resign`, or by itself: then `on_lost` is called, in a thread."""

    def __init__(
        self, address: EtcdAddress, connect: Callable[[], Etcd], lease: int, revision: int
    ) -> None:
        self._connect = connect
        self._lease = lease
        self._ended = threading.Event()
        self._thread: threading.Thread | None = None
        self.guard = etcd_pb2.Compare(
            target=etcd_pb2.Compare.CREATE,
            key=leader_key(address.prefix),
            create_revision=revision,
        )
        """True as long as nobody else has led since."""

    def keep(self, on_lost: Callable[[str], None]) -> None:
        """Renew the lease in a thread of its own: the event loop may be busy."""
        self._thread = threading.Thread(
            target=self._renew, args=(on_lost,), name="leadership", daemon=True
        )
        self._thread.start()

    def resign(self) -> None:
        """Let another one lead at once."""
        self._ended.set()
        if self._thread is not None:
            self._thread.join()
        etcd = self._connect()
        try:
            etcd.revoke(self._lease)
        except BorealError as error:
            _log.info("the lease ends by itself", why=error.message)
        finally:
            etcd.close()

    def _renew(self, on_lost: Callable[[str], None]) -> None:
        etcd = self._connect()
        renewed_at = time.monotonic()
        try:
            while not self._ended.wait(_RENEW_S):
                try:
                    if not etcd.renew(self._lease):
                        on_lost("another control plane may lead")
                        return
                    renewed_at = time.monotonic()
                except BorealError as error:
                    # Without etcd nobody else can lead either; but nothing can be decided.
                    _log.warning("etcd is away", why=error.message)
                    if time.monotonic() - renewed_at > TTL_S:
                        on_lost(error.message)
                        return
        finally:
            etcd.close()


class StandBy(NamedTuple):
    """Why a control plane does not lead."""

    why: str
    led_at: int = 0
    """Another one did as of this revision of etcd's state; 0: nobody does."""


def attempt(
    address: EtcdAddress, connect: Callable[[], Etcd], etcd: Etcd, name: str, founder: str
) -> Leadership | StandBy:
    """Become the leader if there is none; else why not.

    Where nothing is kept yet only the `founder` may lead, if one is named.
    """
    key = leader_key(address.prefix)
    look = etcd_pb2.RequestOp(request_range=etcd_pb2.RangeRequest(key=key))
    free = etcd_pb2.Compare(target=etcd_pb2.Compare.CREATE, key=key, create_revision=0)
    # Asked again and again by all who stand by: that is not to keep etcd's members busy.
    glance = etcd_pb2.RequestOp(request_range=etcd_pb2.RangeRequest(key=key, serializable=True))
    found = etcd.transact(etcd_pb2.TxnRequest(compare=[free], failure=[glance]))
    if not found.succeeded:
        return _behind(_leader(found), found)
    if founder not in {"", name} and not has_state(etcd, address.prefix):
        return StandBy(f"{founder} is to begin")
    lease = etcd.grant(TTL_S)
    put = etcd_pb2.RequestOp(
        request_put=etcd_pb2.PutRequest(key=key, value=name.encode(), lease=lease)
    )
    done = etcd.transact(etcd_pb2.TxnRequest(compare=[free], success=[put], failure=[look]))
    if done.succeeded:
        return Leadership(address, connect, lease, done.header.revision)
    leader = _leader(done)
    if leader.lease == lease:  # it was done at the first attempt, whose answer was lost
        return Leadership(address, connect, lease, leader.create_revision)
    etcd.revoke(lease)
    return _behind(leader, done)


def _behind(leader: etcd_pb2.KeyValue, answer: etcd_pb2.TxnResponse) -> StandBy:
    return StandBy(f"{leader.value.decode()} leads", led_at=answer.header.revision)


def _leader(answer: etcd_pb2.TxnResponse) -> etcd_pb2.KeyValue:
    found = answer.responses[0].response_range.kvs
    return found[0] if found else etcd_pb2.KeyValue(value=b"nobody")
