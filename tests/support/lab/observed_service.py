"""A stand-in for a container's service. For each line of input it reports what it observes."""

import errno
import os
import signal
import socket
import sys
import time
from pathlib import Path

from boreal.system.takeover import allow_takeover


def observe(what, *arguments):
    match what:
        case "write":
            with Path(os.environ["BOREAL_DATA_DIR"], "file").open("wb", buffering=0) as file:
                file.write(b"x")
                os.fsync(file.fileno())
            return "written"
        case "call":
            host, port, timeout_s = arguments
            with socket.create_connection((host, int(port)), float(timeout_s)) as connection:
                connection.sendall(b"answered")
                return connection.recv(100).decode()
        case "time":
            return time.time()
        case "arguments":
            return " ".join(sys.argv[1:])
    return os.getpid()


if __name__ == "__main__":
    allow_takeover()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for line in sys.stdin:
        try:
            print(observe(*line.split()), flush=True)
        except OSError as error:
            print(errno.errorcode.get(error.errno, error), flush=True)
