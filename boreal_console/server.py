"""The console's HTTP server, and its login links in the terminal."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import socket
import sys
import threading
import webbrowser
from collections.abc import Callable
from importlib.resources import files
from typing import Final

import uvicorn
from fastapi import FastAPI, Request, Response
from fastapi.responses import PlainTextResponse
from nicegui import app, ui

from boreal.client.control import connect
from boreal.errors import BadUsage
from boreal_console import frame
from boreal_console.access import Guard, Logins, is_loopback
from boreal_console.fleet import Fleet, Setup
from boreal_console.selection import Selection
from boreal_console.theme import Theme

_SHUTDOWN_S: Final = 2
_RECONNECT_S: Final = 30.0
"""How long a disconnected tab is kept. After that it is forgotten, and reloads when it is back."""
_ICON: Final = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32"><rect width="32" height="32" '
    'rx="8" fill="#0b7f74"/><path d="M9 22v-7m7 7V9m7 13V12" stroke="#fff" stroke-width="3.5" '
    'stroke-linecap="round"/></svg>'
)


def listen(host: str, port: int) -> socket.socket:
    """Open the console's listening socket. Raises BadUsage if the address cannot be used."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise BadUsage(
                f"port {port} is taken, perhaps by another console; choose one with --port, or "
                "any free one with --port 0"
            ) from None
        raise BadUsage(f"cannot listen at {host}, port {port}: {error.strerror}") from None


async def serve(
    setup: Setup, listener: socket.socket, host: str, say: Callable[[str], None], *, browse: bool
) -> None:
    """Print a login link, and serve the console until SIGINT or SIGTERM."""
    logins, port = Logins(), listener.getsockname()[1]
    name = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host)  # noqa: S104 - only compared
    origin = f"http://[{name}]:{port}" if ":" in name else f"http://{name}:{port}"

    def new_link(only_for: int | None = None) -> str:
        return f"{origin}/login?token={logins.new_token(only_for=only_for)}"

    def print_link() -> None:
        say(new_link())

    async with connect(setup.place) as control:
        config = uvicorn.Config(
            Guard(_application(Fleet(setup, control)), logins, host, port),
            log_level="error",
            access_log=False,  # it would have the login links
            proxy_headers=False,
            server_header=False,
            ws="websockets-sansio",
            timeout_graceful_shutdown=_SHUTDOWN_S,
        )
        if not is_loopback(host):
            say("Warning: other machines can connect, without TLS. An SSH tunnel is safer.")
        again = _offer_links(print_link)
        say(f"This link logs one browser in. {again} for another; Ctrl-C stops the console.")
        print_link()
        if browse:  # the listener queues the connection until the server has started
            link = new_link(only_for=os.geteuid())  # every account can read a browser's arguments
            threading.Thread(target=_browse, args=(link,), daemon=True).start()
        await uvicorn.Server(config).serve([listener])


def _application(fleet: Fleet) -> FastAPI:
    def add(page: frame.Page) -> None:
        @ui.page(page.path)
        def build(request: Request) -> Response | None:
            try:
                selection = Selection.parse(request.query_params)
            except BadUsage as error:
                return PlainTextResponse(f"{error.message}\n", 400)
            frame.build(fleet, page, selection, Theme(request.cookies))
            return None

    for page in frame.PAGES:
        add(page)
    style = files("boreal_console").joinpath("console.css").read_text()
    ui.add_head_html(f"<style>{style}</style>", shared=True)
    # Unlike long polling, a websocket always comes with its Origin.
    app.config.socket_io_js_transports = ["websocket"]
    application = FastAPI(openapi_url=None)
    ui.run_with(
        application,
        title="Boreal",
        favicon=_ICON,
        language="en-US",
        dark=None,
        tailwind=False,
        binding_refresh_interval=None,
        reconnect_timeout=_RECONNECT_S,
        gzip_middleware_factory=None,
        show_welcome_message=False,
    )
    return application


def _offer_links(print_link: Callable[[], object]) -> str:
    """Print a link at SIGUSR1, and at Enter in a terminal; return how to ask for one."""
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGUSR1, print_link)
    if not (sys.stdin and sys.stdin.isatty()):
        return f"Run `kill -USR1 {os.getpid()}`"

    def read() -> None:
        try:
            typed = os.read(sys.stdin.fileno(), 4096)
        except OSError:  # a background job
            typed = b""
        if typed:
            print_link()
        else:
            loop.remove_reader(sys.stdin)

    signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # reading must not stop a background job
    loop.add_reader(sys.stdin, read)
    return "Press Enter"


def _browse(link: str) -> None:
    """Open the login link in a browser, if there is a display or BROWSER is set.

    Python would otherwise start a text browser, which would use up the link.
    """
    if any(os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")):
        webbrowser.open(link)
