"""Only a logged-in browser's own requests reach the console.

Method: requests go through the guard, in process, to an application that answers 200.
"""

from __future__ import annotations

import os
import socket

import pytest
from starlette.responses import PlainTextResponse

from boreal_console.access import LINK_LIFE_S, Guard, Logins
from boreal_console.peer_account import peer_account

HOST = "127.0.0.1:7400"


async def application(scope, receive, send):
    if scope["type"] == "websocket":
        await send({"type": "websocket.accept"})
    else:
        await PlainTextResponse("content")(scope, receive, send)


async def ask(logins, target="/", method="GET", listens="127.0.0.1", over=None, **headers):
    """The first ASGI message of the answer. The method None makes it a websocket.

    The request comes `over` an accepted socket, or else from another machine.
    """
    path, _, query = target.partition("?")
    scope = {
        **({"type": "http", "method": method} if method else {"type": "websocket"}),
        **({"client": over.getpeername(), "server": over.getsockname()} if over else {}),
        "path": path,
        "query_string": query.encode(),
        "headers": [
            (name.replace("_", "-").encode(), value.encode())
            for name, value in {"host": HOST, **headers}.items()
        ],
    }
    sent = []

    async def send(message):
        sent.append(message)

    await Guard(application, logins, listens, 7400)(scope, None, send)
    return sent[0]


@pytest.fixture
def logins():
    return Logins()


@pytest.fixture
def cookie(logins):
    return f"boreal-console-7400={logins.redeem(logins.new_token(), None)}"


def test_a_link_works_once_and_expires():
    now = [0.0]
    logins = Logins(lambda: now[0])
    first, second = logins.new_token(), logins.new_token()
    assert logins.is_session(logins.redeem(first, None), None)
    assert logins.redeem(first, None) is None
    assert not logins.is_session(second, None)
    now[0] += LINK_LIFE_S + 1
    assert logins.redeem(second, None) is None


@pytest.fixture
def connection():
    """The client's and the server's socket of a connection within this process."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as accepted,
    ):
        yield client, accepted


def test_a_client_has_an_account_until_it_closes(connection):
    client, accepted = connection
    ends = accepted.getpeername(), accepted.getsockname()
    assert peer_account(*ends) == os.geteuid()
    assert peer_account(("192.0.2.1", ends[0][1]), ends[1]) is None
    client.close()
    assert peer_account(*ends) is None


async def test_a_browser_s_link_and_cookie_work_for_one_account(logins, connection):
    _, accepted = connection
    other = os.geteuid() + 1
    token = logins.new_token(only_for=other)
    for over in (accepted, None):
        assert (await ask(logins, f"/login?token={token}", over=over))["status"] == 401
    others_cookie = f"boreal-console-7400={logins.redeem(token, other)}"
    assert "None" not in others_cookie  # the refusals did not use up the link
    assert (await ask(logins, cookie=others_cookie, over=accepted))["status"] == 401

    link = f"/login?token={logins.new_token(only_for=os.geteuid())}"
    given = dict((await ask(logins, link, over=accepted))["headers"])[b"set-cookie"]
    cookie = given.decode().partition(";")[0]
    assert (await ask(logins, cookie=cookie, over=accepted))["status"] == 200
    assert (await ask(logins, cookie=cookie))["status"] == 401


@pytest.mark.parametrize("target", ["/", "/login", "/login?token=", "/login?token=%C3%A9", "/x.js"])
async def test_nothing_is_served_without_a_session(logins, cookie, target):
    logins.new_token()
    assert (await ask(logins, target))["status"] == 401
    assert (await ask(logins, target, cookie=f"{cookie}é"))["status"] == 401


async def test_a_refused_request_does_not_use_up_the_link(logins):
    link = f"/login?token={logins.new_token()}"
    assert (await ask(logins, link, host="other.example"))["status"] == 403
    assert (await ask(logins, link, "HEAD"))["status"] == 401
    assert b"set-cookie" in dict((await ask(logins, link))["headers"])


@pytest.mark.parametrize(
    ("listens", "host", "status"),
    [
        ("127.0.0.1", "localhost:9000", 200),
        ("127.0.0.1", "[::1]:7400", 200),
        ("127.0.0.1", "other.example:7400", 403),
        ("127.0.0.1", "127.0.0.1.other.example", 403),
        ("127.0.0.1", "other.example@localhost", 403),
        ("127.0.0.1", "localhost/other", 403),
        ("127.0.0.1", "192.0.2.1", 403),
        ("127.0.0.1", "[", 403),
        ("127.0.0.1", "", 403),
        ("0.0.0.0", "192.0.2.1:7400", 200),
        ("0.0.0.0", "other.example", 403),
        ("db.example", "DB.example:7400", 200),
    ],
)
async def test_host(logins, cookie, listens, host, status):
    assert (await ask(logins, listens=listens, host=host, cookie=cookie))["status"] == status


@pytest.mark.parametrize("origin", ["http://127.0.0.1:7401", "http://other.example", "null", None])
async def test_other_origins_are_refused(logins, cookie, origin):
    headers = {"cookie": cookie} | ({"origin": origin} if origin else {})
    assert (await ask(logins, method=None, **headers))["type"] == "websocket.close"
    assert (await ask(logins, method="POST", **headers))["status"] == 403
    own = await ask(logins, method=None, cookie=cookie, origin=f"http://{HOST}")
    assert own["type"] == "websocket.accept"


@pytest.mark.parametrize(("use", "status"), [("document", 200), ("iframe", 403), ("script", 403)])
async def test_a_page_at_another_port_can_only_link(logins, cookie, use, status):
    answer = await ask(logins, cookie=cookie, sec_fetch_site="same-site", sec_fetch_dest=use)
    assert answer["status"] == status
    assert dict(answer["headers"])[b"x-frame-options"] == b"DENY"
