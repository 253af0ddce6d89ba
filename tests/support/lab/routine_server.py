"""An application for rehearsals of a lagging reader and of a resume, on either engine.

    python routine_server.py PORT KIND

It stores the id in each request's path, and reads it back. It also counts the orders at the
reader endpoint.

| kind | what it does |
|---|---|
| `careful` | connects for each request with a timeout of 90 s, and reads back at the writer |
| `unread` | as `careful`, and sends no query to the reader |
| `stale` | reads back at the reader, after the time that readers usually need |
| `impatient` | as `careful`, with a timeout of 10 s |
| `pooled` | as `careful`, and keeps one idle session |
"""

import os
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from lab.sessions import SqlError, connect

_USUAL_LAG_S = 0.3


def _connected(variable, kind):
    return closing(connect(os.environ[variable], 10 if kind == "impatient" else 90))


def _order(kind, number):
    with (
        _connected("DATABASE_URL", kind) as writer,
        _connected("DATABASE_READER_URL", kind) as reader,
    ):
        writer.run(f"insert into orders values ({number})")
        if kind != "unread":
            reader.run("select count(*) from orders")
        if kind == "stale":
            time.sleep(_USUAL_LAG_S)
        return (reader if kind == "stale" else writer).run(
            f"select 1 from orders where id={number}"
        )


def main(port, kind):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                status = 204 if _order(kind, int(self.path[1:])) else 404
            except SqlError as error:
                print("error:", error, flush=True)
                status = 500
            self.send_response(status)
            self.end_headers()

    session = connect(os.environ["DATABASE_URL"], 90)
    session.run("create table if not exists orders (id bigint)")
    if kind != "pooled":
        session.close()
    ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
