"""Redirects this process's connections through the lab's network proxy.

An experiment gives each process its own host, `BOREAL_VIA`, where the proxy listens on the ports of
all the others. So it knows whose connection it cuts or delays (docs/lab.md).
"""

from __future__ import annotations

import os
from typing import Final

VARIABLE: Final = "BOREAL_VIA"


def detoured() -> bool:
    """Whether there is a proxy between this process and the others."""
    return VARIABLE in os.environ


def host_for(host: str) -> str:
    """Where to connect to, for what listens at `host`."""
    return os.environ.get(VARIABLE) or host


def address_for(address: str) -> str:
    """The same for HOST:PORT. An abstract Unix socket stays as it is."""
    via = None if address.startswith("unix-abstract:") else os.environ.get(VARIABLE)
    return f"{via}:{address.rpartition(':')[2]}" if via else address
