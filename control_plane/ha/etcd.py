"""An etcd client for transactions and leases that fails over between members.

It is synchronous, like the control plane's store: nothing is published before it is durable.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Self
from urllib.parse import urlsplit

import grpc

from boreal.errors import BadUsage, BorealError, Unreachable
from boreal.observability import logs
from boreal.rpc.edge import DEFAULT_KEEPALIVE, connection_options
from boreal.rpc.generated import etcd_pb2, etcd_pb2_grpc
from boreal.rpc.identity import PEER_NAME, Identity

STATE_HELP: Final = (
    "etcd://HOST:PORT[,HOST:PORT ...][/PREFIX]: several control planes share their state there, "
    "and one of them leads. etcds:// with this process's certificate. Else the state is a file."
)
_CALL_S: Final = 1.0
_RETRY_FOR_S: Final = 3.0
"""How long a failing call is retried. etcd may need a second to elect its own leader."""
_PAUSE_S: Final = 0.05
_MAINTENANCE_S: Final = 30.0
_RECLAIM_AGAIN_S: Final = 60.0
"""The pause after an attempt to free space that freed too little, since defragmenting blocks a
member.
"""
_OPTIONS: Final[dict[str, int | str]] = {
    "grpc.max_receive_message_length": 32 << 20,
    # An unused member may lose power and return at another address, unnoticed by its connection.
    "grpc.client_idle_timeout_ms": 5000,
}
_NO_SPACE: Final = "database space exceeded"
_COMPACTED: Final = "required revision has been compacted"
_PAGE_KEYS: Final = 8
"""The number of keys per page of a range read. A value has up to 1.5 MiB."""
_READ_ATTEMPTS: Final = 5
_TRANSIENT: Final = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.INTERNAL,
)

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdAddress:
    """The etcd members and key prefix at which the control planes' shared state is stored."""

    members: tuple[str, ...]
    """The HOST:PORT of each etcd member."""
    prefix: str
    """The prefix of all keys."""
    encrypted: bool

    @classmethod
    def parse(cls, url: str) -> Self:
        """Parse etcd://HOST:PORT[,HOST:PORT ...][/PREFIX], or etcds://. Raises BadUsage."""
        parts = urlsplit(url)
        members = tuple(parts.netloc.split(","))
        if parts.scheme not in {"etcd", "etcds"} or not all(
            host and port.isdecimal()
            for host, _, port in (each.rpartition(":") for each in members)
        ):
            raise BadUsage(
                f"the state is at etcd://HOST:PORT[,HOST:PORT ...][/PREFIX], not {url!r}"
            )
        prefix = parts.path.strip("/") or "boreal"
        return cls(members=members, prefix=f"{prefix}/", encrypted=parts.scheme == "etcds")


class _Full(BadUsage):
    """The error for an etcd that has raised its NOSPACE alarm, and takes no writes."""


class _Compacted(BadUsage):
    """The error for a read or compaction at a revision that etcd has already compacted."""


class _Member:
    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None) -> None:
        self.address = address
        self.renews = True
        """Whether the member answered the last renewal of a lease."""
        options = [*(dict(connection_options(DEFAULT_KEEPALIVE, bulk=False)) | _OPTIONS).items()]
        if credentials is None:
            self._channel = grpc.insecure_channel(address, options)
        else:
            options.append(("grpc.ssl_target_name_override", PEER_NAME))
            self._channel = grpc.secure_channel(address, credentials, options)
        self.kv: etcd_pb2_grpc.KVStub = etcd_pb2_grpc.KVStub(self._channel)
        self.lease: etcd_pb2_grpc.LeaseStub = etcd_pb2_grpc.LeaseStub(self._channel)
        self.cluster: etcd_pb2_grpc.ClusterStub = etcd_pb2_grpc.ClusterStub(self._channel)
        self.maintenance: etcd_pb2_grpc.MaintenanceStub = etcd_pb2_grpc.MaintenanceStub(
            self._channel
        )

    def close(self) -> None:
        self._channel.close()


class Etcd:
    """An etcd client that threads share, so that only one has to find out that a member is dead.

    A call blocks for a few seconds at most and then raises Unreachable; the request may still take
    effect. A write that finds etcd full takes longer, because it first frees space.
    """

    def __init__(self, address: EtcdAddress, identity: Identity | None) -> None:
        """Open channels to all members. Raises BadUsage if TLS is needed without a certificate."""
        if address.encrypted and identity is None:
            raise BadUsage("etcds:// needs a certificate: pass --tls-dir DIR")
        credentials = identity.channel_credentials() if address.encrypted and identity else None
        self._members = [_Member(each, credentials) for each in address.members]
        self._at = 0
        self._reclaim_from = 0.0

    def prefer(self, address: str) -> None:
        """Send the next calls to this member, which is known to answer."""
        self._at = [member.address for member in self._members].index(address)

    def transact(self, request: etcd_pb2.TxnRequest) -> etcd_pb2.TxnResponse:
        """Run a transaction, possibly more than once: its comparisons must make that harmless."""
        return self._write(lambda member: member.kv.Txn(request, timeout=_CALL_S))

    def read_range(self, first: bytes, end: bytes) -> tuple[list[etcd_pb2.KeyValue], int]:
        """Read all keys from `first` up to but excluding `end`; return them and their revision."""
        for _ in range(_READ_ATTEMPTS - 1):
            with suppress(_Compacted):  # by another client, between two pages
                return self._read_pages(first, end)
        return self._read_pages(first, end)

    def _read_pages(self, first: bytes, end: bytes) -> tuple[list[etcd_pb2.KeyValue], int]:
        found: list[etcd_pb2.KeyValue] = []
        wanted = etcd_pb2.RangeRequest(key=first, range_end=end, limit=_PAGE_KEYS)
        while True:
            read = etcd_pb2.RequestOp(request_range=wanted)
            answer = self.transact(etcd_pb2.TxnRequest(success=[read]))
            wanted.revision = wanted.revision or answer.header.revision
            page = answer.responses[0].response_range
            found += page.kvs
            if not page.more:
                return found, wanted.revision
            wanted.key = found[-1].key + b"\0"

    def compact(self, revision: int, *, physical: bool = False) -> None:
        """Compact etcd: discard all keys' versions that were superseded before `revision`."""
        request = etcd_pb2.CompactionRequest(revision=revision, physical=physical)
        timeout_s = _MAINTENANCE_S if physical else _CALL_S
        with suppress(_Compacted):
            self._call(lambda member: member.kv.Compact(request, timeout=timeout_s))

    def grant(self, ttl_s: int) -> int:
        """Create a lease with this TTL, and return its id."""
        request = etcd_pb2.LeaseGrantRequest(TTL=ttl_s)
        return self._write(lambda member: member.lease.LeaseGrant(request, timeout=_CALL_S)).ID

    def renew(self, lease: int, address: str) -> bool:
        """Extend a lease by its TTL at one etcd member; return False if it has expired.

        Raises Unreachable. Other calls then move from that member to the next one that renews a
        lease.
        """
        (member, *_) = (each for each in self._members if each.address == address)
        request = etcd_pb2.LeaseKeepAliveRequest(ID=lease)
        try:
            answer = next(iter(member.lease.LeaseKeepAlive(iter([request]), timeout=_CALL_S)))
        except grpc.RpcError as error:
            member.renews = False
            why = error.details() if isinstance(error, grpc.Call) else str(error)
            raise Unreachable(f"etcd at {address} does not renew the lease: {why}") from error
        member.renews = True
        if not self._members[self._at].renews:
            self.prefer(address)
        return answer.TTL > 0

    def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys."""
        request = etcd_pb2.LeaseRevokeRequest(ID=lease)
        self._call(lambda member: member.lease.LeaseRevoke(request, timeout=_CALL_S))

    def members(self) -> tuple[etcd_pb2.Member, ...]:
        """The member list, as the answering member knows it."""
        request = etcd_pb2.MemberListRequest()
        found = self._call(lambda member: member.cluster.MemberList(request, timeout=_CALL_S))
        return tuple(found.members)

    def remove_member(self, number: int) -> None:
        """Remove a member by its id."""
        request = etcd_pb2.MemberRemoveRequest(ID=number)
        self._call(lambda member: member.cluster.MemberRemove(request, timeout=_CALL_S))

    def add_member(self, peer_url: str) -> None:
        """Add a member with this peer URL."""
        request = etcd_pb2.MemberAddRequest(peerURLs=[peer_url])
        self._call(lambda member: member.cluster.MemberAdd(request, timeout=_CALL_S))

    def close(self) -> None:
        """Close the connections."""
        for member in self._members:
            member.close()

    def _write[Answer](self, call: Callable[[_Member], Answer]) -> Answer:
        """Make a call that writes. If etcd is full, free space and try once more."""
        try:
            return self._call(call)
        except _Full:
            if time.monotonic() < self._reclaim_from:
                raise
            self._reclaim_from = time.monotonic() + _RECLAIM_AGAIN_S
            try:
                self._reclaim()
            except BorealError as error:
                _log.warning("cannot free space in etcd", why=error.message)
        answer = self._call(call)
        self._reclaim_from = 0.0
        return answer

    def _reclaim(self) -> None:
        """Compact, defragment, and disarm NOSPACE. A member that is still full raises it again."""
        _log.warning("etcd is full: compacting and defragmenting it")
        now = self._call(lambda member: member.kv.Txn(etcd_pb2.TxnRequest(), timeout=_CALL_S))
        self.compact(now.header.revision, physical=True)
        for each in self._members:
            try:
                each.maintenance.Defragment(etcd_pb2.DefragmentRequest(), timeout=_MAINTENANCE_S)
            except grpc.RpcError as error:
                _log.warning("cannot defragment etcd", member=each.address, why=str(error))
        for raised in self._alarm(etcd_pb2.AlarmRequest()).alarms:
            if raised.alarm == etcd_pb2.NOSPACE:
                disarm = etcd_pb2.AlarmRequest.DEACTIVATE
                self._alarm(
                    etcd_pb2.AlarmRequest(
                        action=disarm, memberID=raised.memberID, alarm=raised.alarm
                    )
                )

    def _alarm(self, request: etcd_pb2.AlarmRequest) -> etcd_pb2.AlarmResponse:
        return self._call(lambda member: member.maintenance.Alarm(request, timeout=_CALL_S))

    def _call[Answer](self, call: Callable[[_Member], Answer]) -> Answer:
        deadline = time.monotonic() + _RETRY_FOR_S
        while True:
            at = self._at
            member = self._members[at]
            try:
                return call(member)
            except grpc.RpcError as error:
                code = error.code() if isinstance(error, grpc.Call) else None
                why = error.details() if isinstance(error, grpc.Call) else str(error)
                if code not in _TRANSIENT:
                    raise _refusal(member.address, why or "") from error
                if self._at == at:
                    self._at = (at + 1) % len(self._members)
                if time.monotonic() >= deadline:
                    raise Unreachable(f"etcd at {member.address} does not answer: {why}") from error
                time.sleep(_PAUSE_S)


def _refusal(address: str, why: str) -> BadUsage:
    if _NO_SPACE in why:
        return _Full(
            f"etcd at {address} is full (NOSPACE), and freeing space did not help. Delete other "
            "keys or raise its --quota-backend-bytes; then run `etcdctl compact REVISION`, "
            "`etcdctl defrag --cluster` and `etcdctl alarm disarm`"
        )
    kind = _Compacted if _COMPACTED in why else BadUsage
    return kind(f"etcd at {address} refuses: {why}")
