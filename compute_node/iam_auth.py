"""IAM authentication: checks tokens for PostgreSQL's extension and MySQL's plugin.

A request is the role and the token, each followed by a zero byte. The response is `YES` or the
reason for refusal, which the server logs but does not send to the client. Then the socket closes.
"""

from __future__ import annotations

import asyncio
import importlib
import re
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from boreal.errors import BorealError, InvalidToken
from boreal.observability import logs
from boreal.security.access_keys import AccessKeys
from boreal.system import private_ports
from boreal.system.accounts import Account
from boreal.system.credential_faults import CredentialFaults
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.sockets import listen_for

YES = b"yes"

_MAX_REQUEST_BYTES = 64 + 4096 + 2
_MAX_RESPONSE_BYTES = 500
_TIMEOUT_S = 5.0
_NEXT_VIEW_S = 3.0
_RECHECK_S = 0.05
_TOKEN_MODULE = "boreal.security.iam_token"  # noqa: S105
_ISSUED_KEY = re.compile(r"X-Amz-Credential=(A[KS]IA[A-Z2-7]{16})(?:%2[Ff]|/)")

Check = Callable[[str, str], Awaitable[None]]
"""A function that takes an IAM token and a role, and raises BorealError unless it is valid for
it.
"""

_log = logs.Log()


def checker(
    config: ComputeConfig,
    ask_service: Callable[[str, str, Sequence[str]], Awaitable[None]],
    view: Callable[[], ClusterView],
) -> Check:
    """Return the function that checks IAM tokens for this instance.

    Tokens of root keys are checked here, so they work while the AWS service is down. Those of keys
    that IAM or STS may have issued go to `ask_service`. `view` returns the cluster's present
    state, whose host names and endpoint addresses are accepted besides `--known-as`.
    """
    keys = AccessKeys(config.access_keys) if config.access_keys else None

    async def check(token: str, role: str) -> None:
        names = view().host_names
        if config.credential_faults:
            usual = (*config.known_as, *names)
            names = (*names, *private_ports.addresses(config.credential_faults, usual))
        issued = _ISSUED_KEY.search(token)
        if issued and not (keys and keys.secret_of(issued[1])):
            await ask_service(token, role, names)
        elif keys:
            # Its import takes 0.2 s, which neither a start nor a commit should wait for.
            if _TOKEN_MODULE not in sys.modules:
                await asyncio.to_thread(importlib.import_module, _TOKEN_MODULE)
            from boreal.security import iam_token

            addresses = (*config.known_as, *names)
            iam_token.check(token, role, addresses, keys.secret_of, datetime.now(UTC))
            if not await _admits_tokens(view):
                raise InvalidToken(iam_token.DISABLED)
        else:
            raise InvalidToken("this instance was started without --access-keys")
        if config.credential_faults:
            CredentialFaults(config.credential_faults).admit_token(token)

    return check


async def _admits_tokens(view: Callable[[], ClusterView]) -> bool:
    """Whether the cluster has IAM authentication enabled, or only logs Aurora's refusals.

    A refusal waits for the next heartbeat's response: a client may log in as soon as the call that
    enables the option has returned.
    """
    began = time.monotonic()
    while view().like_aurora and not view().iam_authentication:
        if view().received_at > began or time.monotonic() - began > _NEXT_VIEW_S:
            return False
        await asyncio.sleep(_RECHECK_S)
    if not view().iam_authentication:
        _log_allowed()
    return True


@cache
def _log_allowed() -> None:
    _log.warning("Aurora would refuse this", what="an IAM token while IAM authentication is off")


class TokenServer:
    """The Unix socket server that checks IAM tokens for one database server. Created by `start`."""

    def __init__(self, server: asyncio.Server) -> None:
        self._server = server

    @classmethod
    async def start(cls, check: Check, *, socket: Path, account: Account) -> TokenServer:
        """Listen on `socket` for processes of `account`."""
        server = await asyncio.get_running_loop().create_unix_server(
            lambda: _Request(check), sock=listen_for(account, socket)
        )
        return cls(server)

    def close(self) -> None:
        """Stop listening. Pending requests are still answered."""
        self._server.close()


class _Request(asyncio.Protocol):
    """One login's connection: one request, which must arrive within `_TIMEOUT_S`."""

    def __init__(self, check: Check) -> None:
        self._check = check
        self._request = b""
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._reply: asyncio.Task[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # a stream's is a Transport
        self._timer = asyncio.get_running_loop().call_later(_TIMEOUT_S, self._abort)

    def connection_lost(self, _exc: Exception | None) -> None:
        for each in (self._timer, self._reply):
            if each is not None:
                each.cancel()

    def data_received(self, data: bytes) -> None:
        self._request += data
        if len(self._request) > _MAX_REQUEST_BYTES:
            self._abort()
        elif self._transport is not None and self._request.count(b"\0") == 2:
            self._transport.pause_reading()
            self._reply = asyncio.create_task(self._respond(self._transport))

    async def _respond(self, transport: asyncio.Transport) -> None:
        transport.write(await self._answer())
        transport.close()

    def _abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    async def _answer(self) -> bytes:
        role, token, _ = self._request.split(b"\0")
        try:
            await self._check(token.decode(), role.decode())
        except UnicodeDecodeError:
            return b"it is not in UTF-8"
        except BorealError as error:
            return error.message.encode()[:_MAX_RESPONSE_BYTES]
        except Exception as error:  # noqa: BLE001 - the edge: the server waits for an answer
            _log.error("a token could not be checked", exc_info=error)
            return b"it could not be checked"
        return YES
