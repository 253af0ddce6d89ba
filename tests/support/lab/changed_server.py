"""An application for the scenarios `blue-green` and `command`, on either engine.

    python changed_server.py PORT KIND

It keeps one connection, which it opens only to a writer, and stores the id in each request's path.

| kind | what it does |
|---|---|
| `careful` | discards its connection after any error |
| `trusts-the-role` | keeps a connection that refuses writes, as that is to no reader |
| `stays-in-a-transaction` | as `careful`, but a second session reads the table and never commits |
| `migrate` | serves no port: it adds a column and removes it, and exits |
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

from lab.sessions import SqlError, connect

_TIMEOUT_S = 3


def _connect():
    session = connect(os.environ["DATABASE_URL"], _TIMEOUT_S)
    session.deadline_s = float("inf")
    return session


def _serve(port, kind):
    kept = None

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            nonlocal kept
            status = 204
            try:
                kept = kept or _connect()
                kept.deadline_s = time.monotonic() + _TIMEOUT_S
                kept.run(f"insert into orders (id) values ({int(self.path[1:])})")
            except SqlError as error:
                print("error:", error, flush=True)
                status = 500
                if kept and not (kind == "trusts-the-role" and error.refused):
                    kept.close()
                    kept = None
            self.send_response(status)
            self.end_headers()

    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


def main(port, kind):
    session = _connect()
    session.run("create table if not exists orders (id bigint)")
    if kind == "migrate":
        session.run("alter table orders add note text")
        session.run("alter table orders drop note")
        return
    if kind == "stays-in-a-transaction":
        session.begin("repeatable read")
        session.run("select count(*) from orders")
    else:
        session.close()
    _serve(port, kind)


if __name__ == "__main__":
    main(*sys.argv[1:])
