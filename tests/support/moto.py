"""A real `moto_server` on loopback."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from aws_api.names import ACCOUNT
from boreal.local.ports import accepts
from tests.support.waiting import until


@contextmanager
def moto(port):
    command = [Path(sys.executable).with_name("moto_server"), "-H", "127.0.0.1", "-p", str(port)]
    variables = {**os.environ, "MOTO_ACCOUNT_ID": ACCOUNT}
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(command, env=variables, **quiet) as process:
        try:
            until(partial(accepts, port), "moto")
            yield process
        finally:
            process.kill()
