"""Who may use the console: one-time login links, and the checks on every request.

A logged-in browser has all rights of the user who started the console.

Other accounts of this machine can learn two secrets: the link in the arguments of a browser that
the console started, and the cookie, which a browser sends to every port of its host. So each works
only for one account.
"""

from __future__ import annotations

import ipaddress
import secrets
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import HTTPConnection
from starlette.responses import HTMLResponse, PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from boreal_console.peer_account import peer_account

LINK_LIFE_S: Final = 600
_MOST_LINKS: Final = 16
_MOST_SESSIONS: Final = 64
_HEADERS: Final = {
    # Vue compiles templates in the browser, and NiceGUI starts from an inline script.
    "Content-Security-Policy": (
        "default-src 'self'; script-src 'self' 'unsafe-inline' 'unsafe-eval'; "
        "style-src 'self' 'unsafe-inline'; img-src 'self' data:; frame-ancestors 'none'; "
        "base-uri 'none'; form-action 'none'; object-src 'none'"
    ),
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
_PAGE: Final = """<!doctype html><html lang="en"><meta name="color-scheme" content="light dark">
<title>Boreal</title>{head}
<body style="font: 16px/1.6 system-ui, sans-serif; max-width: 34em; margin: 20vh auto">{body}"""
# A redirect would not carry a SameSite=Strict cookie if another site showed the link.
_LOGGED_IN: Final = _PAGE.format(
    head='<meta http-equiv="refresh" content="0; url=/">', body='<a href="/">Continue</a>'
)
_LOGGED_OUT: Final = _PAGE.format(
    head="",
    body=f"<h1>Log in with a link</h1><p>A login link works once, within {LINK_LIFE_S // 60} "
    "minutes. For another one, press Enter in the terminal where <code>boreal console</code> runs, "
    "or send that process SIGUSR1.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Link:
    expires_at: float
    only_for: int | None
    """The user id that the link is for; None if it works for whoever has it."""


class Logins:
    """The console's unused login links and its sessions.

    Both are in memory only and limited in number; the oldest are dropped first.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._links: dict[str, _Link] = {}
        self._sessions: deque[tuple[str, int | None]] = deque(maxlen=_MOST_SESSIONS)
        """Each session's secret, and the account that logged in; None for another machine."""

    def new_token(self, *, only_for: int | None = None) -> str:
        """Create a one-time login link, for one user id or for anyone, and return its token."""
        if len(self._links) == _MOST_LINKS:
            del self._links[next(iter(self._links))]
        token = secrets.token_urlsafe(24)
        self._links[token] = _Link(expires_at=self._clock() + LINK_LIFE_S, only_for=only_for)
        return token

    def redeem(self, token: str, account: int | None) -> str | None:
        """Use up a login link's token; return the new session's secret, or None if the token is not
        valid for `account`, the user id of the client; that is None on another machine.
        """
        usable = (each for each, link in self._links.items() if link.only_for in {None, account})
        if not _is_among(token, usable) or self._links.pop(token).expires_at < self._clock():
            return None
        self._sessions.append((secret := secrets.token_urlsafe(32), account))
        return secret

    def is_session(self, secret: str, account: int | None) -> bool:
        """Whether `secret` belongs to a session that `account` has logged in."""
        return _is_among(secret, (each for each, owner in self._sessions if owner == account))


def _is_among(given: str, known: Iterable[str]) -> bool:
    return given.isascii() and any(secrets.compare_digest(given, each) for each in known)


def is_loopback(host: str) -> bool:
    """Whether a host name or address is known to mean this machine."""
    address = _address(host)
    return address.is_loopback if address else host == "localhost"


def _address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


class Guard:
    """ASGI middleware that passes only a logged-in browser's own requests, websockets included."""

    def __init__(self, app: ASGIApp, logins: Logins, host: str, port: int) -> None:
        self.app = app
        self._logins = logins
        self._host = host.lower()
        self._cookie = f"boreal-console-{port}"  # a browser shares cookies between ports

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Refuse the request or handle its login here, or else pass it on to the application."""
        if scope["type"] == "lifespan":
            await self.app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(_HEADERS)
            await send(message)

        answer = self._answer(HTTPConnection(scope))
        if answer and scope["type"] == "websocket":
            await send({"type": "websocket.close", "code": 1008})  # the client sees status 403
        else:
            await (answer or self.app)(scope, receive, send_with_headers)

    def _answer(self, request: HTTPConnection) -> Response | None:
        if not self._is_own_host(request.headers.get("host", "")):
            return PlainTextResponse("The console is not served under this host name.\n", 403)
        if not _is_own_origin(request):
            return PlainTextResponse("The console takes no requests from other sites.\n", 403)
        client, server = request.scope.get("client"), request.scope.get("server")
        account = peer_account(client, server) if client and server else None
        logged_in = self._logins.is_session(request.cookies.get(self._cookie, ""), account)
        if request.scope["path"] == "/login" and request.scope.get("method") == "GET":
            answer = HTMLResponse(_LOGGED_IN, headers={"Cache-Control": "no-store"})
            if session := self._logins.redeem(request.query_params.get("token", ""), account):
                answer.set_cookie(self._cookie, session, httponly=True, samesite="strict")
            if session or logged_in:
                return answer
        return None if logged_in else HTMLResponse(_LOGGED_OUT, 401)

    def _is_own_host(self, header: str) -> bool:
        """Whether the Host header names this console, which guards against DNS rebinding.

        That attack needs a name that the attacker owns. Any port passes, for tunnels.
        """
        try:
            url = urlsplit(f"//{header}")
        except ValueError:
            return False
        if url.netloc != header or "@" in header or not (name := url.hostname):
            return False
        by_address = _address(name) is not None and not is_loopback(self._host)
        return by_address or is_loopback(name) or name == self._host


def _is_own_origin(request: HTTPConnection) -> bool:
    """Whether the request comes from the console's own pages, or is a plain navigation.

    Pages at this machine's other ports are the same site, so their requests have the cookie.
    """
    headers = request.headers
    if "origin" in headers or request.scope.get("method") not in {"GET", "HEAD"}:
        return headers.get("origin") == f"http://{headers['host']}"
    foreign = headers.get("sec-fetch-site") in {"same-site", "cross-site"}
    return not foreign or headers.get("sec-fetch-dest") == "document"
