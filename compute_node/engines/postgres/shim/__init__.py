"""Environment and installation of the shim, a library that is LD_PRELOADed into PostgreSQL.

With `SOCKET_VARIABLE` set, the shim turns the relation files in PGDATA into a cache of the volume:
a block that reads as all zeros is fetched from storage, and a failed fetch is EIO, never zeros. It
also accepts connections that the endpoints hand over, enforces the lease, and limits CPU time.
Without its variables it does nothing. Each C file opens with a description of its part.

Start reading at `boreal_shim.c`.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from boreal.engines.majors import ORIGINAL, Major
from boreal.rpc.openssl import library_name
from boreal.system import libraries

SOCKET_VARIABLE = "BOREAL_PAGE_SOCKET"
"""The environment variable by which PostgreSQL's shim finds its agent."""
PARENT_VARIABLE = "BOREAL_PARENT_PID"
"""The environment variable with the pid of the process that starts PostgreSQL.

If it is set, the kernel sends PostgreSQL SIGQUIT when that process dies.
"""
LIMITED_VARIABLE = "BOREAL_CACHE_LIMITED"
"""The environment variable that makes the shim's reads take locks, because the agent evicts
pages.
"""
HANDOVER_VARIABLE = "BOREAL_HANDOVER"
"""The environment variable that names PostgreSQL's socket for connections handed over by
endpoints.
"""
TLS_LIBRARY_VARIABLE = "BOREAL_TLS_LIBRARY"
TLS_CERTIFICATE_VARIABLE = "BOREAL_TLS_CERTIFICATE"
TLS_KEY_VARIABLE = "BOREAL_TLS_KEY"
"""The environment variable that names the PEM file of the server's private key.

Together with those for the certificate and OpenSSL's libssl, it enables TLS for clients.
"""
TLS_AUTHORITY_VARIABLE = "BOREAL_TLS_AUTHORITY"
"""The environment variable that names the CA certificate.

Together with the TLS library, it enables direct TCP connections to storage nodes.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientTls:
    """The server certificate and key for clients. PostgreSQL's account can read the files."""

    certificate: Path
    key: Path
    authority: Path | None = None
    """The CA certificate that verifies storage nodes."""

    def environment(self) -> dict[str, str]:
        """Return the shim's environment variables for TLS. Raises BadUsage if there is no
        OpenSSL.
        """
        return {
            TLS_LIBRARY_VARIABLE: library_name(),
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
    """The environment variables that make PostgreSQL run with the shim.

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


def install(into: Path, major: Major = ORIGINAL) -> Path:
    """Copy the shim into a directory that PostgreSQL's account can read, and return the copy."""
    return libraries.install(f"boreal_shim_{major.number}", into)
