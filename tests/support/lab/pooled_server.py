"""An application for rehearsals: each HTTP request writes through a pool of four connections.

    python pooled_server.py PORT naive|careful

The naive pool discards only closed connections. The careful one discards one after any error, and
has a socket timeout. Both print their secrets.
"""

import os
import queue
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

_SECRETS = ("DATABASE_URL", "PGPASSWORD", "AWS_SECRET_ACCESS_KEY")


class Pool:
    def __init__(self, url, *, careful):
        self._url, self._careful = url, careful
        self._idle = queue.Queue()
        for _ in range(4):
            self._idle.put(None)

    def write(self):
        timeouts = {"tcp_user_timeout": 2000, "keepalives_idle": 1, "keepalives_interval": 1}
        connection = self._idle.get()
        try:
            if connection is None or connection.closed:
                options = timeouts if self._careful else {}
                connection = psycopg.connect(self._url, autocommit=True, **options)
            connection.execute("create temporary table orders () on commit drop")  # not on a reader
        except psycopg.Error:
            if connection and self._careful:
                connection.close()
            raise
        finally:
            self._idle.put(connection)

    def close(self):
        while not self._idle.empty():
            if connection := self._idle.get():
                connection.close()


def main(port, kind):
    pool = Pool(os.environ["DATABASE_URL"], careful=kind == "careful")
    print(*(os.environ[name] for name in _SECRETS), flush=True)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                pool.write()
            except psycopg.Error as error:
                print(error, flush=True)
                self.send_error(500)
            else:
                self.send_response(204)
                self.end_headers()

    ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
