"""Boreal's gRPC servers and channels, and the only mapping between its errors and gRPC statuses.

A handler of a `make_server` server raises a BorealError, and the stub call raises the same class
inside `calling(...)`. No other module looks at a gRPC status.

Only processes of one release call each other. A channel names its release in the user agent, and a
server refuses any other, except for health checks. Servers up to release 1.2 do not check, but
they know no call of the protobuf package `boreal.v2`. The framed streams need no check of their
own, because a process learns their addresses and its epoch by gRPC.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
from grpc import aio

from boreal import __version__, errors
from boreal.errors import (
    BadUsage,
    BorealError,
    Internal,
    OtherRelease,
    UnknownOutcome,
    Unreachable,
)
from boreal.observability import logs
from boreal.rpc.generated import common_pb2
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.rpc.via import address_for, is_on_this_machine
from boreal.system.advice import Selection
from boreal.system.environment import NO_GRPC_PROXY
from boreal.system.memory import keep_freed
from boreal.types import Epoch, Fork, RelationFork, VolumeId

MAX_MESSAGE_BYTES = 8 * 1024 * 1024
"""The size limit of a gRPC message. It is never reached: pages and WAL travel in chunks of about 1
MiB.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Keepalive:
    """The timeouts by which a connection detects a dead peer."""

    ask_after_ms: int = 10_000
    """The idle time before a ping."""
    give_up_after_ms: int = 20_000
    """The timeout for the ping's answer. It is long because a busy machine delays processes by
    seconds, and reconnecting would be as slow.
    """
    unacknowledged_ms: int = 10_000
    """How long sent data may stay unacknowledged (TCP_USER_TIMEOUT). The peer's kernel acknowledges
    for a slow process too, until its receive buffer is full.
    """
    transparent_retries: bool = True
    """Whether gRPC repeats a call that the server has not seen. If the server stops just after the
    handshake, that can spin on the dead connection until the call's deadline.
    """


DEFAULT_KEEPALIVE = Keepalive()
FAILOVER_KEEPALIVE = Keepalive(ask_after_ms=1200, unacknowledged_ms=700, transparent_retries=False)
"""The short timeouts for a client on which a failover depends, since a machine that loses power
sends no TCP reset.

Its requests must be small and safe to repeat. The ping is for a long poll, which sends nothing
else.
"""

_log = logs.Log()
_ERROR_KEY = "boreal-error-bin"
_USER_AGENT = f"boreal/{__version__}"
_HEALTH_CALLS = "/grpc.health.v1."
_NEVER_CONNECTED = re.compile("failed to connect|errors resolving|DNS resolution failed")
"""Matches gRPC's error texts for a request that was never sent. gRPC has no status code for
that.
"""
_HANDLERS_END_S = 2.0
_STATE_POLL_S = 0.05
_MAX_TEXT = 4000
_MAX_STATUS_TEXT = 200
_OPTIONS: list[tuple[str, int | str]] = [
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.so_reuseport", 0),
    ("grpc.primary_user_agent", _USER_AGENT),
    NO_GRPC_PROXY,
    # A peer that was killed and restarted must be found again within a moment, not in two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    # The connect timeout: a server on a busy machine is slow to accept.
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 500),
    # A restarted container may have a new address. gRPC's default is to resolve every 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 500),
]

# --- errors ------------------------------------------------------------------------------------


def error_to_wire(error: BorealError) -> common_pb2.Error:
    """The message form of an error. Its text is truncated to fit gRPC's metadata limit."""
    message = error.message[:_MAX_TEXT]
    return common_pb2.Error(code=error.code, message=message, details=error.details)


def error_from_wire(wire: common_pb2.Error) -> BorealError:
    """The error a peer sent; Internal if it is of a kind this version does not know."""
    kind = errors.BY_CODE.get(wire.code)
    if kind is None:
        return Internal(f"{wire.code}: {wire.message}")
    return kind(wire.message, **dict(wire.details))


def _other_release(peer: str) -> OtherRelease:
    """The error for a `peer` that does not run this release."""
    return OtherRelease(
        f"{peer} runs another release of Boreal than {__version__}. Use one release for commands "
        "and fleets: `boreal up`, `make compose-up` or deploy/k8s/install.sh restarts all of a "
        "fleet with its own"
    )


def _from_rpc_error(error: aio.AioRpcError, peer: str, what: str) -> BorealError:
    trailing: Any = error.trailing_metadata() or ()
    # dict() takes the Metadata of an older grpcio for a mapping, and then fails.
    wire = next((value for key, value in trailing if key == _ERROR_KEY), None)
    if isinstance(wire, bytes):
        return error_from_wire(common_pb2.Error.FromString(wire))
    detail = error.details() or error.code().name
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return UnknownOutcome(f"{peer} did not answer {what} in time; it may have been done")
    if error.code() is grpc.StatusCode.UNAVAILABLE and _NEVER_CONNECTED.search(detail):
        return Unreachable(f"{peer} cannot be reached for {what}: {detail}")
    # A server that shuts down cancels the calls that it has not begun.
    if error.code() in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED}:
        return UnknownOutcome(f"the connection to {peer} broke during {what}: {detail}")
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return _other_release(peer)
    return Internal(f"{peer} failed in {what}: {error.code().name}: {detail}")


@contextmanager
def calling(peer: str, what: str) -> Iterator[None]:
    """Wrap stub calls, so that a failed RPC raises the matching BorealError.

    gRPC swallows a cancellation that arrives while a stream is being set up and fails. This raises
    it again, because the canceller waits for the task to end.
    """
    task = asyncio.current_task()
    before = 0 if task is None else task.cancelling()
    try:
        yield
    except aio.AioRpcError as error:
        if task is not None and task.cancelling() > before:
            raise asyncio.CancelledError from error
        raise _from_rpc_error(error, peer, what) from error


# --- servers and channels ----------------------------------------------------------------------


def expected(error: BaseException) -> BorealError:
    """The error to send for a handler's exception: itself, or Internal after logging it."""
    if isinstance(error, BorealError):
        return error
    _log.error("unexpected error in a call's handler", exc_info=error)
    return Internal(f"{type(error).__name__}: {error}")


def _about(request: Any, error: Exception) -> Exception:
    """Make the commands that an error advises select the cluster that the request names."""
    is_of_catalog = type(request).__module__.endswith("catalog_pb2")
    name = getattr(request, "cluster", "") or (is_of_catalog and getattr(request, "name", ""))
    if isinstance(error, BorealError) and isinstance(name, str):
        error.message = Selection(cluster=name).complete(error.message)
    return error


async def abort(context: aio.ServicerContext[Any, Any], failure: BaseException) -> None:
    """End a served call with the status of `failure`. It raises gRPC's AbortError."""
    error = expected(failure)
    wire = error_to_wire(error).SerializeToString()
    status = getattr(grpc.StatusCode, error.status)
    await context.abort(
        status, error.message[:_MAX_STATUS_TEXT], trailing_metadata=((_ERROR_KEY, wire),)
    )


if TYPE_CHECKING:
    from boreal.quorum import Lineage

    Interceptor = aio.ServerInterceptor[Any, Any]
else:
    Interceptor = aio.ServerInterceptor  # generic in its type stubs only


class _ReleaseCheck(Interceptor):
    """Refuses the calls of another release, except for health checks."""

    async def intercept_service(
        self,
        continuation: Callable[
            [grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any]]
        ],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any]:
        metadata = handler_call_details.invocation_metadata
        agent = next((str(value) for key, value in metadata if key == "user-agent"), "")
        if _USER_AGENT in agent.split() or handler_call_details.method.startswith(_HEALTH_CALLS):
            return await continuation(handler_call_details)

        async def refuse(_requests: Any, context: aio.ServicerContext[Any, Any]) -> None:
            await abort(context, _other_release("the caller"))

        # It fits every kind of call, because it reads no request and sends no response.
        return grpc.stream_unary_rpc_method_handler(refuse)


class _ErrorInterceptor(Interceptor):
    """Turns a BorealError raised by a handler into the status and metadata it maps to."""

    async def intercept_service(
        self,
        continuation: Callable[
            [grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any]]
        ],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any]:
        handler: Any = await continuation(handler_call_details)
        if handler is None:  # no such method: gRPC answers UNIMPLEMENTED by itself
            return None  # type: ignore[return-value]
        # Our services are either unary or streaming in their answer; the request side is untouched.
        if handler.response_streaming:
            inner_stream = handler.unary_stream or handler.stream_stream

            async def streaming(
                request: Any, context: aio.ServicerContext[Any, Any]
            ) -> AsyncIterator[Any]:
                try:
                    async for response in inner_stream(request, context):
                        yield response
                except aio.AbortError, asyncio.CancelledError, GeneratorExit:
                    raise
                except Exception as error:  # noqa: BLE001 - the edge: everything becomes a status
                    await abort(context, error)

            wrap: Any = (
                grpc.stream_stream_rpc_method_handler
                if handler.request_streaming
                else grpc.unary_stream_rpc_method_handler
            )
            return wrap(  # type: ignore[no-any-return]
                streaming, handler.request_deserializer, handler.response_serializer
            )
        inner_unary = handler.unary_unary or handler.stream_unary

        async def unary(request: Any, context: aio.ServicerContext[Any, Any]) -> Any:
            try:
                return await inner_unary(request, context)
            except aio.AbortError, asyncio.CancelledError:
                raise
            except Exception as error:  # noqa: BLE001 - the edge: everything becomes a status
                await abort(context, _about(request, error))

        wrap = (
            grpc.stream_unary_rpc_method_handler
            if handler.request_streaming
            else grpc.unary_unary_rpc_method_handler
        )
        return wrap(  # type: ignore[no-any-return]
            unary, handler.request_deserializer, handler.response_serializer
        )


def failover_keepalive(address: str) -> Keepalive:
    """The keepalive for a connection on which a failover depends.

    A peer on this machine cannot lose power on its own, so it is pinged rarely.
    """
    if is_on_this_machine(address.rpartition(":")[0]):
        return replace(FAILOVER_KEEPALIVE, ask_after_ms=DEFAULT_KEEPALIVE.ask_after_ms)
    return FAILOVER_KEEPALIVE


def connection_options(keepalive: Keepalive, *, bulk: bool = True) -> list[tuple[str, int | str]]:
    """Options of servers and channels. Both ends send keepalive pings.

    A broken network closes no connection. The kernel would retransmit for 15 minutes with growing
    pauses, even after the network is repaired.

    With `bulk`, gRPC adapts its window to the link. For that it answers messages with pings, which
    add a third to the CPU time of a heartbeat.
    """
    return [
        *_OPTIONS,
        ("grpc.http2.bdp_probe", int(bulk)),
        ("grpc.keepalive_time_ms", keepalive.ask_after_ms),
        ("grpc.keepalive_timeout_ms", keepalive.unacknowledged_ms),
        # Ends a connection to a frozen process; the default is a minute.
        ("grpc.http2.ping_timeout_ms", keepalive.give_up_after_ms),
        # By default a silent connection gets two pings, and then one a minute.
        ("grpc.http2.max_pings_without_data", 0),
        # Do not close connections that ping often.
        ("grpc.http2.max_ping_strikes", 0),
    ]


def make_server(
    keepalive: Keepalive = DEFAULT_KEEPALIVE, guard: Interceptor | None = None, *, bulk: bool = True
) -> aio.Server:
    """A gRPC server with Boreal's limits, whose handlers may raise BorealError.

    Every process that moves much data has one, so this also tunes malloc (`keep_freed`).
    `guard` sees each call first.
    """
    keep_freed()
    interceptors = [*([guard] if guard else []), _ReleaseCheck(), _ErrorInterceptor()]
    return aio.server(interceptors=interceptors, options=connection_options(keepalive, bulk=bulk))


async def stop_server(server: aio.Server, grace_s: float | None) -> None:
    """Stop a process's last server: cancel its calls after `grace_s`, and wait for their handlers.

    `server.stop` returns while handlers still run. They would use what the caller closes next, and
    gRPC prints a traceback for a call that is cancelled again when the event loop ends.
    """
    await server.stop(grace_s)
    if calls := [task for task in asyncio.all_tasks() if _serves_call(task)]:
        await asyncio.wait(calls, timeout=_HANDLERS_END_S)


def _serves_call(task: asyncio.Task[Any]) -> bool:
    """Whether `task` is one that gRPC has started for a call. gRPC keeps no list of those."""
    return getattr(task.get_coro(), "__name__", "") == "_schedule_rpc_coro"


@dataclass(slots=True)
class _Process:
    """The holder of this process's TLS identity, which is set once, before its first connection."""

    identity: Identity | None = None


_process = _Process()


def use_identity(identity: Identity | None) -> None:
    """Use `identity` for all further connections of this process; None: no TLS."""
    _process.identity = identity


def own_identity() -> Identity | None:
    """The TLS identity of this process; None without TLS."""
    return _process.identity


def identity_directory() -> Path | None:
    """The directory of this process's identity, for a child that shares it."""
    return None if _process.identity is None else _process.identity.directory


def certificates_end_at() -> float | None:
    """The earliest expiry of this process's certificates, in Unix time; None without TLS."""
    return None if _process.identity is None else _process.identity.ends_at()


def listen(server: aio.Server, address: str) -> int:
    """Listen at HOST:PORT and return the port. Raises BadUsage if that fails.

    With TLS, peers without a certificate of this cluster are refused.
    """
    identity = _process.identity
    try:
        if identity is None:
            return server.add_insecure_port(address)
        return server.add_secure_port(address, identity.server_credentials())
    except RuntimeError as error:
        raise BadUsage(f"cannot listen on {address}: is the port taken?") from error


def open_channel(
    address: str,
    identity: Identity | None = None,
    keepalive: Keepalive = DEFAULT_KEEPALIVE,
    *,
    bulk: bool = True,
) -> aio.Channel:
    """A channel with Boreal's limits. It reconnects by itself; close it when done.

    `address` is HOST:PORT, where the name may resolve to several servers, or IP:PORT,IP:PORT ...
    `identity` defaults to the process's.
    """
    identity = identity or _process.identity
    address = f"ipv4:{address}" if "," in address else address_for(address)
    options = connection_options(keepalive, bulk=bulk)
    # The peer of an unused connection may lose power, and return at another address.
    options.append(("grpc.keepalive_permit_without_calls", 1))
    options.append(("grpc.enable_retries", int(keepalive.transparent_retries)))
    if identity is None:
        return aio.insecure_channel(address, options=options)
    options.append(("grpc.ssl_target_name_override", PEER_NAME))
    return aio.secure_channel(address, identity.channel_credentials(), options=options)


async def await_reconnection(channel: aio.Channel, timeout_s: float) -> bool:
    """Wait after a failed call, for `timeout_s` or until a disconnected channel has connected;
    return whether it has.

    It polls, because gRPC cannot cancel a watch of a channel's state.
    """
    was_down = False
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                if channel.get_state(try_to_connect=True) is not grpc.ChannelConnectivity.READY:
                    was_down = True
                elif was_down:
                    return True
                await asyncio.sleep(_STATE_POLL_S)
    return False


# --- types -------------------------------------------------------------------------------------


def volume_ref(volume: VolumeId, epoch: int, membership_epoch: int = 0) -> common_pb2.VolumeRef:
    """Build the reference to a volume for a request, with the caller's epoch and membership
    epoch.
    """
    return common_pb2.VolumeRef(volume_id=volume, epoch=epoch, membership_epoch=membership_epoch)


def lineage_to_wire(lineage: Lineage) -> list[common_pb2.EpochStart]:
    """Convert a lineage into the entries of its repeated protobuf field."""
    return [common_pb2.EpochStart(epoch=e, start_lsn=s) for e, s in lineage.entries]


def lineage_from_wire(entries: Iterable[common_pb2.EpochStart]) -> Lineage:
    """Read a lineage from its protobuf entries. Raises MalformedRequest if they are invalid."""
    from boreal.quorum import Lineage  # most clients never need it

    try:
        return Lineage.of((entry.epoch, entry.start_lsn) for entry in entries)
    except Internal as error:
        raise errors.MalformedRequest(f"not a lineage: {error.message}") from error


_FORKS = sorted(Fork)


def fork_to_wire(fork: RelationFork) -> common_pb2.RelationFork:
    """The message form of a relation fork."""
    return common_pb2.RelationFork(
        tablespace=fork.tablespace, database=fork.database, relation=fork.relation, fork=fork.fork
    )


def fork_from_wire(wire: common_pb2.RelationFork) -> RelationFork:
    """Read a relation fork. Raises MalformedRequest if there is no such fork."""
    if wire.fork >= len(_FORKS):
        raise errors.MalformedRequest(
            f"fork {wire.fork} does not exist; forks are 0 to {max(Fork)}"
        )
    return RelationFork(wire.tablespace, wire.database, wire.relation, _FORKS[wire.fork])


def epoch_of(ref: common_pb2.VolumeRef) -> Epoch:
    """The epoch a caller acts under."""
    return Epoch(ref.epoch)
