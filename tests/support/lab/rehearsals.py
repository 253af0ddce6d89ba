"""Runs `boreal rehearse` with the applications of `orders_server`."""

import json
import shlex
import socket
import subprocess
import sys

from tests.support.command import BOREAL
from tests.support.lab import orders_server
from tests.support.waiting import TIMEOUT_S

COUNTED = "--stored-ids=select id from orders"


def application_port():
    """Return a free port outside the range from which a rehearsal takes its own."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def rehearsing(cluster, report_dir):
    """Return a function that takes a scenario, and a shell command with `APP KIND` for each
    process. That returns the exit code and the last outcome.
    """
    port = application_port()
    program = shlex.join((sys.executable, orders_server.__file__, str(port)))
    ordering = f"curl -fsS --noproxy '*' 127.0.0.1:{port}/$BOREAL_CHECK_ID"

    def run(scenario, application, *options, check=ordering):
        command = (
            *(BOREAL, "rehearse", f"--data-dir={cluster.directory}", f"--report-dir={report_dir}"),
            *(f"--check={check}", f"--setup={program} set-up", "--json", *options),
            *([f"--scenario={scenario}"] if scenario else ()),
            *("--", "sh", "-c", application.replace("APP", program)),
        )
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=8 * TIMEOUT_S, check=False
        )
        assert done.stdout, done.stderr
        return done.returncode, json.loads(done.stdout)[-1]

    return run
