"""Calls over gRPC between regions, whose certificates come from different authorities.

TLS proves that one of the trusted authorities signed the caller's certificate. `ForeignCallers`
finds out which one, by the signature: all of Boreal's authorities have the same subject name.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from contextvars import ContextVar
from functools import lru_cache
from typing import Any

import grpc
from grpc import aio

from boreal.errors import BadUsage
from boreal.rpc.edge import Interceptor, Keepalive, abort, connection_options
from boreal.rpc.identity import PEER_NAME, Identity

_Call = aio.ServicerContext[Any, Any]

_CONNECT_MS = 5000
"""The time allowed for connecting to another region: TCP, TLS and HTTP/2 take three round trips."""
_IDLE_MS = 60_000
"""The idle timeout of a channel to another region. Until it is idle, even a closed channel
reconnects while a traceback holds one of its calls.
"""

_caller: ContextVar[str] = ContextVar("caller")


def caller() -> str:
    """The name of the calling region, for use in a handler that `ForeignCallers` guards."""
    return _caller.get()


def open_foreign_channel(
    target: str, identity: Identity, authority: bytes, keepalive: Keepalive, window_bytes: int
) -> aio.Channel:
    """Open a gRPC channel, on a TCP connection of its own, to a server that another region's
    `authority` has certified.

    `window_bytes` is what the server may send on each stream before it is read.
    """
    options = dict(connection_options(keepalive)) | {
        "grpc.ssl_target_name_override": PEER_NAME,
        "grpc.use_local_subchannel_pool": 1,
        "grpc.keepalive_permit_without_calls": 1,
        "grpc.min_reconnect_backoff_ms": _CONNECT_MS + keepalive.give_up_after_ms // 2,
        "grpc.client_idle_timeout_ms": _IDLE_MS,
        "grpc.http2.lookahead_bytes": window_bytes,
    }
    credentials = identity.channel_credentials(authority)
    return aio.secure_channel(target, credentials, options=list(options.items()))


class ForeignCallers(Interceptor):
    """Admits the calls of trusted regions, and ends them when the trust ends."""

    def __init__(self) -> None:
        self._authorities: Mapping[str, bytes] = {}
        self._bundle = b""
        self._calls: dict[asyncio.Timeout, tuple[str, bytes]] = {}
        """The region and the certificate of each call in progress."""

    def bundle(self) -> bytes:
        """The trusted regions' CA certificates, as one PEM bundle for TLS. Once no region is
        trusted, it keeps the previous certificates, because TLS needs some.
        """
        return self._bundle

    def trust(self, authorities: Mapping[str, bytes]) -> None:
        """Replace the trusted CA certificates, by region, and end the calls of regions that are no
        longer trusted.
        """
        self._authorities = {name: pem for name, pem in authorities.items() if is_authority(pem)}
        self._bundle = b"\n".join(self._authorities.values()) or self._bundle
        for limit, (region, certificate) in self._calls.items():
            if not limit.expired() and self._signers(certificate) != [region]:
                limit.reschedule(0)

    def _signers(self, certificate: bytes) -> list[str]:
        return [name for name, pem in self._authorities.items() if _is_peer(certificate, pem)]

    @asynccontextmanager
    async def _admitted(self, call: _Call) -> AsyncIterator[None]:
        certificate = next(iter(call.auth_context().get("x509_pem_cert", ())), b"")
        signers = self._signers(certificate)
        if len(signers) > 1:
            message = f"{' and '.join(signers)} have one certificate authority; each needs its own"
            await abort(call, BadUsage(message))
        if signers:
            _caller.set(signers[0])
            limit = asyncio.timeout(None)
            try:
                async with limit:
                    self._calls[limit] = (signers[0], certificate)
                    yield
                    return
            except TimeoutError:
                if not limit.expired():
                    raise
            finally:
                del self._calls[limit]
        await abort(call, BadUsage("the other region has no link to this one; link it there too"))

    async def intercept_service(
        self,
        continuation: Callable[
            [grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any]]
        ],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any]:
        """Wrap a method's handler so that only trusted regions can call it."""
        handler: Any = await continuation(handler_call_details)
        if handler is None:
            return None  # type: ignore[return-value]
        kind = "_".join(
            "stream" if streams else "unary"
            for streams in (handler.request_streaming, handler.response_streaming)
        )
        inner = getattr(handler, kind)

        async def guarded(request: Any, call: _Call) -> Any:
            async with self._admitted(call):
                if not handler.response_streaming:
                    return await inner(request, call)
                # Not a generator: the call must also end while it waits for the caller to read.
                async with aclosing(inner(request, call)) as responses:
                    async for response in responses:
                        await call.write(response)
                return None

        wrap = getattr(grpc, f"{kind}_rpc_method_handler")
        return wrap(  # type: ignore[no-any-return]
            guarded, handler.request_deserializer, handler.response_serializer
        )


@lru_cache(maxsize=256)
def is_authority(pem: bytes) -> bool:
    """Whether `pem` consists of certificates. One bad entry would spoil the whole bundle."""
    from cryptography import x509  # 0.1 s and 10 MB, which a fleet without links need not pay

    try:
        return bool(x509.load_pem_x509_certificates(pem))
    except ValueError:
        return False


@lru_cache(maxsize=1024)
def _is_peer(certificate: bytes, authority: bytes) -> bool:
    """Whether `authority` signed `certificate` for a process. TLS has checked the dates."""
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature

    for issuer in x509.load_pem_x509_certificates(authority):
        try:
            leaf = x509.load_pem_x509_certificate(certificate)
            leaf.verify_directly_issued_by(issuer)
            names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except InvalidSignature, ValueError, TypeError, x509.ExtensionNotFound:
            continue
        # A database server's certificate never has this name.
        return PEER_NAME in names.get_values_for_type(x509.DNSName)
    return False
