"""An application for rehearsals that logs in with a secret or an IAM token, on either engine.

    python login_server.py PORT LOGIN RENEWAL [HOST:PORT]

It stores the id in each request's path, through one connection that it replaces after an error.
HOST:PORT is a proxy's; the default is the address in DATABASE_URL.

| argument | meaning |
|---|---|
| LOGIN | the ARN of a secret, or the name of a user who logs in by IAM |
| RENEWAL | when it gets credentials: `at-start`, `once-more` after a refused login, or `always` |
"""

import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote, urlsplit

import boto3

from lab.sessions import SqlError, connect

_TIMEOUT_S = 10


class Orders:
    """The table `orders`, in the database that `url` names. Not thread-safe."""

    def __init__(self, url, login, renewal, client):
        """`client` returns boto3's client of a service."""
        self._url, self._login, self._renewal = urlsplit(url), login, renewal
        self._aws = client("secretsmanager" if login.startswith("arn:") else "rds")
        self._dsn, self._session = self._new_dsn(), None

    def store(self, number):
        """Insert an order with this number. Raises SqlError."""
        try:
            self._session = self._session or self._connect()
            self._session.deadline_s = time.monotonic() + _TIMEOUT_S
            self._session.run(f"insert into orders values ({int(number)})")
        except SqlError:
            self.close()
            raise

    def close(self):
        if self._session:
            self._session.close()
        self._session = None

    def _connect(self):
        try:
            return connect(self._new_dsn() if self._renewal == "always" else self._dsn, _TIMEOUT_S)
        except SqlError:
            if self._renewal == "once-more":
                self._dsn, self._renewal = self._new_dsn(), "at-start"
            raise

    def _new_dsn(self):
        user, host, port = self._login, self._url.hostname, self._url.port
        if user.startswith("arn:"):
            secret = json.loads(self._aws.get_secret_value(SecretId=user)["SecretString"])
            user, password = secret["username"], secret["password"]
        else:
            password = self._aws.generate_db_auth_token(host, port, user)
        netloc = f"{user}:{quote(password, safe='')}@{host}:{port}"
        return self._url._replace(netloc=netloc).geturl()


def main(port, login, renewal, proxy=""):
    url = urlsplit(os.environ["DATABASE_URL"])
    url = url._replace(netloc=proxy, query="") if proxy else url
    orders = Orders(url.geturl(), login, renewal, boto3.client)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                orders.store(self.path[1:])
            except SqlError:  # not printed: the cause must be found without that
                self.send_response(500)
            else:
                self.send_response(204)
            self.end_headers()

    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
