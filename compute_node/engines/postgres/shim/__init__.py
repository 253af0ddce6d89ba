"""The page shim: what it promises, and how it is built.

A library that is LD_PRELOADed into stock PostgreSQL 16. Its parts:

`boreal_shim.c`: with `SOCKET_VARIABLE` set to the path of the agent's unix socket it turns PGDATA's
relation files into a cache of the volume: a block that reads as all zeros is asked for
(`pages.service` answers), alone or, when misses follow one another, with those after
it; what PostgreSQL says it will read soon is passed on as a hint; and truncations are reported.
What it cannot get is EIO, never zeros.

`asking.c`: what is said with the agent. `direct.c`: the way past it, to a storage node
(`pages.direct`), by `line.c`. `foreseen.c`: hinted pages that come that way together.

`waiting.c`: what ends a wait for the agent, which has no limit of time.

`shelf.c`: pages that the agent laid out for all processes (`pages.shared_prefetch_cache`) are not
asked for.

`kept.c`: an account of writes, by which the next life judges the files (`cache_reuse`).

`throttle.c`: the bound on processor time (`compute_node.engines.postgres.server.capacity`).

`connections.c`: with `HANDOVER_VARIABLE` set to the path of a unix socket on which PostgreSQL
listens, what is accepted there are the connections that an endpoint hands over
(`control_plane.endpoints`); and where there is a lease beside the page socket
(`compute_node.lease`), the messages of clients are held back while it has run out.

`decoding.c`: what subscribers are sent is durable, and so is what a subscription here confirms.

`slots.c`: by a LOAD of the library PostgreSQL gets, and loses, replication slots while it runs.

`tls.c`: with a certificate, a key and the name of OpenSSL's library, clients that ask for TLS get
it, whether PostgreSQL was built for that or not. `openssl.c` loads the library.

Without its variables it does nothing.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from boreal import libraries
from boreal.errors import BadUsage

SOCKET_VARIABLE = "BOREAL_PAGE_SOCKET"
"""The environment variable by which PostgreSQL's shim finds its agent."""
PARENT_VARIABLE = "BOREAL_PARENT_PID"
"""If set, the process that starts PostgreSQL; when it dies, the kernel sends PostgreSQL SIGQUIT."""
LIMITED_VARIABLE = "BOREAL_CACHE_LIMITED"
"""If set, the agent evicts pages from files in use (`pages.cache`): mind its locks."""
HANDOVER_VARIABLE = "BOREAL_HANDOVER"
"""The unix socket of PostgreSQL's own on which endpoints hand over connections."""
TLS_LIBRARY_VARIABLE = "BOREAL_TLS_LIBRARY"
TLS_CERTIFICATE_VARIABLE = "BOREAL_TLS_CERTIFICATE"
TLS_KEY_VARIABLE = "BOREAL_TLS_KEY"
"""With these clients may have TLS: OpenSSL's libssl, and two files in PEM."""
TLS_AUTHORITY_VARIABLE = "BOREAL_TLS_AUTHORITY"
"""With the library and this certificate there may be far lines."""
MAX_SOCKET_PATH_BYTES = 107
"""sun_path (unix(7)) without its final zero."""

_OPENSSL = ("libssl.so.3", "libssl.so.1.1")
"""The newest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientTls:
    """What PostgreSQL's clients are shown. Files that PostgreSQL's account can read."""

    certificate: Path
    key: Path
    authority: Path | None = None
    """By which storage nodes are known."""

    def environment(self) -> dict[str, str]:
        """The shim's variables; BadUsage where there is no OpenSSL."""
        return {
            TLS_LIBRARY_VARIABLE: openssl(),
            TLS_CERTIFICATE_VARIABLE: str(self.certificate),
            TLS_KEY_VARIABLE: str(self.key),
            **({TLS_AUTHORITY_VARIABLE: str(self.authority)} if self.authority else {}),
        }


def environment(
    library: Path,
    socket_path: Path,
    *,
    cache_limited: bool = False,
    handover: Path | None = None,
    tls: ClientTls | None = None,
) -> dict[str, str]:
    """What to add to PostgreSQL's environment so that it runs with the shim.

    `cache_limited` must be true where pages are evicted from its files. `handover` is the unix
    socket where endpoints hand over connections: PostgreSQL must listen there, by its
    unix_socket_directories, and the file of the lease must be there when it starts. To be started
    from the caller's main thread: it is told to quit when the thread that started it ends
    (PR_SET_PDEATHSIG, prctl(2)).
    """
    return {
        "LD_PRELOAD": str(library),
        SOCKET_VARIABLE: str(socket_path),
        PARENT_VARIABLE: str(os.getpid()),
        **({LIMITED_VARIABLE: "1"} if cache_limited else {}),
        **({HANDOVER_VARIABLE: str(handover)} if handover else {}),
        **(tls.environment() if tls else {}),
    }


@cache
def openssl() -> str:
    """The name of the system's libssl; BadUsage where there is none."""
    for name in _OPENSSL:
        with suppress(OSError):  # not this one
            ctypes.CDLL(name)
            return name
    raise BadUsage(
        f"TLS for clients needs OpenSSL, and neither {' nor '.join(_OPENSSL)} can be loaded. "
        "Install it (`apt-get install libssl3`), or run with --insecure"
    )


def install(into: Path) -> Path:
    """Copy the shim into a directory that PostgreSQL's account can read, and return the copy."""
    return libraries.install("boreal_shim", into)


build = install  # TEMPORARY
