"""The proxy's TLS contexts, which follow their files: a renewed certificate needs no restart."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Final

from boreal.engines import POSTGRES
from boreal.rpc.generated.proxy_pb2 import ProxyConfig

POSTGRES_ALPN: Final = "postgresql"


class Certificates:
    """The contexts for new connections from clients, and to the database."""

    def __init__(self) -> None:
        self.for_clients: ssl.SSLContext | None = None
        self.for_database = _database_context("")
        self._loaded: list[bytes] = []

    def refresh(self, config: ProxyConfig) -> None:
        """Load the files if they have changed. Raises OSError, and then keeps both contexts."""
        names = ("server.crt", "server.key") if config.tls_directory else ()
        own = [Path(config.tls_directory, name) for name in names]
        contents = [Path(file).read_bytes() for file in (*map(str, own), config.authority) if file]
        if contents != self._loaded:
            for_clients = _client_context(config.engine, *own) if own else None
            self.for_database = _database_context(config.authority)
            self.for_clients, self._loaded = for_clients, contents


def _client_context(engine: str, certificate: Path, key: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.minimum_version, context.num_tickets = ssl.TLSVersion.TLSv1_2, 0
    if engine == POSTGRES:
        context.set_alpn_protocols([POSTGRES_ALPN])
    return context


def _database_context(authority: str) -> ssl.SSLContext:
    """The host is not verified: the certificate names those that clients use."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if authority:
        context.load_verify_locations(authority)
    else:
        context.verify_mode = ssl.CERT_NONE
    return context
