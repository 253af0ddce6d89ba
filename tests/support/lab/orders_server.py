"""An application for rehearsals that stores the id in each request's path, on either engine.

    python orders_server.py PORT KIND

| kind | what it does |
|---|---|
| `careful` | writes through a new connection to a writer, and then answers |
| `no-timeout` | the same, but it waits for the database for ever |
| `answers-first` | answers, and then writes through one connection that it keeps while it is open |
| `drops` | the same, but it reconnects after any error, and forgets that write |
| `queues` | answers, and a thread retries each write until it is stored |
| `locks-once` | as `careful`, with a session that takes a lock, and on PostgreSQL listens, once |
| `locks-again` | the same, but it does so again on a new session, three seconds after an error |
| `reads-once` | as `careful`, and reads for each request through one session on the reader |
| `reads-again` | the same, but it replaces that session after an error |
| `elsewhere` | connects once, and stores nothing |
| `worker` | serves no port: it moves rows from `jobs` to `orders`, and exits at the first error |
| `set-up` | creates the tables, and exits |
"""

import os
import sys
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from queue import SimpleQueue
from threading import Event, Thread

from lab.sessions import SqlError, connect

_TIMEOUT_S = 3
_ANSWERING_FIRST = ("answers-first", "drops")
_LOCK = {"postgres": "select pg_advisory_lock(7)", "mysql": "select get_lock('leader', 1)"}
_PING = {"postgres": "listen changes", "mysql": "select @@innodb_read_only"}
"""Statements that fail, or return 1, on a reader."""


def _run(session, *statements, timeout_s=_TIMEOUT_S):
    session.deadline_s = time.monotonic() + timeout_s
    return [session.run(each) for each in statements][-1]


def _connect(variable="DATABASE_URL"):
    return connect(os.environ[variable], _TIMEOUT_S)


def _store(insert):
    with closing(_connect()) as session:
        _run(session, insert)


def _drain(queue):
    """Keep one session, so that the queue shrinks on a busy machine too."""
    insert = queue.get()
    while True:
        with suppress(SqlError), closing(_connect()) as session:
            while True:
                _run(session, insert)
                insert = queue.get()
        time.sleep(0.2)


def _lead(kind, is_leader):
    """Hold the lock, and notice the session's end by a query from time to time."""
    while True:
        with suppress(SqlError), closing(_connect()) as held:
            _run(held, _LOCK[held.ENGINE])
            while _run(held, _PING[held.ENGINE], timeout_s=60) in ([], [(0,)]):
                is_leader.set()
                time.sleep(0.5)
        if kind == "locks-once" and is_leader.is_set():
            return
        time.sleep(3)


def _work(session):
    while True:
        for (job,) in _run(session, "start transaction read write", "select id from jobs"):
            _run(session, f"insert into orders values ({job})", f"delete from jobs where id={job}")
        _run(session, "commit")
        time.sleep(0.1)


def _serve(port, kind):
    kept, queue = None, SimpleQueue()
    Thread(target=_drain, args=(queue,), daemon=True).start()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            nonlocal kept
            insert, status = f"insert into orders values ({int(self.path[1:])})", 204
            try:
                if kind.startswith("reads"):
                    kept = kept or _connect("DATABASE_READER_URL")
                    _run(kept, "select 1")
                if kind.startswith(("careful", "locks", "reads")):
                    _store(insert)
                elif kind == "queues":
                    queue.put(insert)
                elif kind == "no-timeout":
                    with closing(connect(os.environ["DATABASE_URL"], 3600)) as session:
                        session.run(insert)
                elif kind in _ANSWERING_FIRST:
                    kept = kept or _connect()
                    _run(kept, insert)
            except SqlError as error:
                print("error:", error, flush=True)
                status = 204 if kind in _ANSWERING_FIRST else 500
                is_kept = kind == "reads-once" or (kind == "answers-first" and error.refused)
                if kept and not is_kept:
                    kept.close()
                    kept = None
            self.send_response(status)
            self.end_headers()

    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


def main(port, kind):
    session = _connect()
    if kind == "set-up":
        _run(session, *(f"create table if not exists {x} (id bigint)" for x in ("orders", "jobs")))
    elif kind == "worker":
        _work(session)
    else:
        session.close()
        if kind.startswith("locks"):
            is_leader = Event()
            Thread(target=_lead, args=(kind, is_leader), daemon=True).start()
            is_leader.wait()
        _serve(port, kind)


if __name__ == "__main__":
    main(*sys.argv[1:])
