"""An HTTP subscriber of SNS topics, on a free port."""

from __future__ import annotations

import json
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import HTTPSHandler, ProxyHandler, build_opener


class Subscriber(ThreadingHTTPServer):
    """Confirms its subscriptions. `messages` are its notifications' texts, in order of arrival."""

    def __init__(self, host, authority):
        super().__init__((host, 0), _Handler)
        self.url = f"http://{host}:{self.server_port}/"
        trusted = ssl.create_default_context(cafile=authority)
        self.opener = build_opener(ProxyHandler({}), HTTPSHandler(context=trusted))
        self.messages = []

    def documents(self, key):
        """The messages that are JSON objects with this key."""
        found = (json.loads(each) for each in self.messages if each.startswith("{"))
        return [each for each in found if key in each]


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if body["Type"] == "SubscriptionConfirmation":
            self.server.opener.open(body["SubscribeURL"], timeout=30).close()
        elif body["Type"] == "Notification":
            self.server.messages.append(body["Message"])
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        """Keep the tests' output clean."""


@contextmanager
def subscribing(host="127.0.0.1", authority=None):
    """A running Subscriber. `authority` is the ca.crt of a service that listens with TLS."""
    with Subscriber(host, authority) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
