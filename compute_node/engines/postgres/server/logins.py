"""PostgreSQL asks here whether a token lets a role log in: our module in it (`module/logins.c`).

A question is the role and the token, each with a zero byte after it. The answer, after which we
hang up, is `YES` or the reason why not, which PostgreSQL tells its log and not the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from boreal.access_keys import AccessKeys
from boreal.engines.postgres.binaries import Account
from boreal.errors import BorealError, InvalidToken
from boreal.observability import logs
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.server.sockets import listen_for

YES = b"yes"

_QUESTION_BYTES = 64 + 4096 + 2
_ANSWER_BYTES = 500
_WITHIN_S = 5.0

Check = Callable[[str, str], None]
"""Of a token and the role it is for: raises BorealError if it does not let that in."""

_log = logs.Log()


def checker(config: ComputeConfig) -> Check:
    """What this instance checks tokens by."""
    if config.access_keys is None:
        return _refuse
    # It takes a tenth of a second to import, and most instances do without.
    from boreal import iam_token

    secret_of = AccessKeys(config.access_keys).secret_of

    def check(token: str, role: str) -> None:
        iam_token.check(token, role, config.known_as, secret_of, datetime.now(UTC))

    return check


def _refuse(_token: str, _role: str) -> None:
    raise InvalidToken("this instance was started without --access-keys")


class Logins:
    """Answers one PostgreSQL. Made by `start`."""

    def __init__(self, server: asyncio.Server) -> None:
        self._server = server

    @classmethod
    async def start(cls, check: Check, *, socket: Path, account: Account) -> Logins:
        """Listen on `socket` for processes of `account`."""
        server = await asyncio.get_running_loop().create_unix_server(
            lambda: _Question(check), sock=listen_for(account, socket)
        )
        return cls(server)

    def close(self) -> None:
        """Stop listening. Who has asked is answered."""
        self._server.close()


class _Question(asyncio.Protocol):
    """One process of PostgreSQL, which asks once, and soon: else it is hung up on."""

    def __init__(self, check: Check) -> None:
        self._check = check
        self._asked = b""
        self._transport: asyncio.Transport | None = None
        self._patience: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # a stream's is a Transport
        self._patience = asyncio.get_running_loop().call_later(_WITHIN_S, self._hang_up)

    def connection_lost(self, _exc: Exception | None) -> None:
        if self._patience is not None:
            self._patience.cancel()

    def data_received(self, data: bytes) -> None:
        self._asked += data
        if len(self._asked) > _QUESTION_BYTES:
            self._hang_up()
        elif self._transport is not None and self._asked.count(b"\0") == 2:
            self._transport.write(self._answer())
            self._transport.close()

    def _hang_up(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _answer(self) -> bytes:
        role, token, _ = self._asked.split(b"\0")
        try:
            self._check(token.decode(), role.decode())
        except UnicodeDecodeError:
            return b"it is not in UTF-8"
        except BorealError as error:
            return error.message.encode()[:_ANSWER_BYTES]
        except Exception as error:  # noqa: BLE001 - the edge: PostgreSQL waits for an answer
            _log.error("a token could not be checked", exc_info=error)
            return b"it could not be checked"
        return YES
