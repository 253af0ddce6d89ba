"""The URL of a MySQL source, and connecting to it."""

from __future__ import annotations

import os
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from boreal.errors import BadUsage
from boreal.mysql_inspection.session import Session
from boreal.system import user_text

_FORM = "mysql://USER[:PASSWORD]@HOST[:PORT][?ssl-mode=MODE][&ssl-ca=FILE]"
_VERIFYING_MODES = ("VERIFY_CA", "VERIFY_IDENTITY")
_SSL_MODES = ("DISABLED", "PREFERRED", "REQUIRED", *_VERIFYING_MODES)
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
_READ_TIMEOUT_S = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class Address:
    """A MySQL server's address and login. As text it is a URL without the password."""

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    ssl_mode: str
    ssl_ca: str = ""
    """The absolute path of the certificate authorities that verify the server; empty for none."""

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        options = "" if self.ssl_mode == "PREFERRED" else f"?ssl-mode={self.ssl_mode}"
        options += f"&ssl-ca={quote(self.ssl_ca)}" if self.ssl_ca else ""
        return f"mysql://{quote(self.user, safe='')}@{host}:{self.port}{options}"

    @property
    def verifies_host(self) -> bool:
        """Whether the server's certificate must name `host`."""
        return self.ssl_mode == "VERIFY_IDENTITY"

    def authorities(self) -> str:
        """Read the certificates in `ssl_ca` as PEM, without any key beside them. Raises BadUsage.

        The result is empty only if the server is not verified.
        """
        if not self.ssl_ca:
            return ""
        try:
            certificates = _CERTIFICATE.findall(user_text.read(Path(self.ssl_ca), strict=False))
        except OSError as error:
            raise BadUsage(f"cannot read ssl-ca, {self.ssl_ca}: {error.strerror}") from None
        if not certificates:
            raise BadUsage(f"ssl-ca, {self.ssl_ca}, has no certificate in PEM format")
        return "".join(f"{each}\n" for each in certificates)

    def connect(self) -> Session:
        """Open a session on the source. Raises SqlFailed, or BadUsage if `ssl_ca` is unusable."""
        tls: dict[str, Any] = {"ssl_disabled": self.ssl_mode == "DISABLED"}
        if self.ssl_mode not in {"DISABLED", "PREFERRED"}:
            tls["ssl"] = self._tls_context()
        return Session(
            "the source",
            host=self.host,
            port=self.port,
            user=self.user,
            password=self.password.encode(),
            read_timeout=_READ_TIMEOUT_S,
            **tls,
        )

    def _tls_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = self.verifies_host
        if not self.ssl_ca:  # as in MySQL's clients, REQUIRED encrypts and does not verify
            context.verify_mode = ssl.CERT_NONE
            return context
        try:
            context.load_verify_locations(cadata=self.authorities())
        except ssl.SSLError, TypeError:  # the latter for text that is not ASCII
            raise BadUsage(f"ssl-ca, {self.ssl_ca}, has a damaged certificate") from None
        return context


def parse(url: str) -> Address:
    """Parse a mysql:// URL. If it has no password, that is taken from MYSQL_PWD.

    Raises BadUsage, with a message that repeats nothing of `url`.
    """
    malformed = BadUsage(f"--from must have the form {_FORM}, with special characters as %XX")
    try:
        parts = urlsplit(url)
        port = parts.port or 3306
        options = dict(parse_qsl(parts.query, strict_parsing=True))
    except ValueError:
        raise malformed from None
    ssl_ca = options.pop("ssl-ca", "")
    ssl_mode = options.pop("ssl-mode", "VERIFY_CA" if ssl_ca else "PREFERRED").upper()
    if not parts.hostname or not parts.username or parts.fragment or options:
        raise malformed
    if ssl_mode not in _SSL_MODES:
        raise BadUsage(f"ssl-mode must be one of {', '.join(_SSL_MODES)}")
    if (ssl_mode in _VERIFYING_MODES) != bool(ssl_ca):
        raise BadUsage(
            f"ssl-mode={' or '.join(_VERIFYING_MODES)} needs ssl-ca, the file of the authority "
            "that has signed the source's certificate, and no other mode uses it"
        )
    if ssl_ca and not Path(ssl_ca).is_absolute():
        raise BadUsage("ssl-ca must be an absolute path, because later commands read it too")
    if parts.path.strip("/"):
        raise BadUsage("all databases of a MySQL server are imported; name none in --from")
    return Address(
        host=parts.hostname,
        port=port,
        user=unquote(parts.username),
        password=unquote(parts.password or "") or os.environ.get("MYSQL_PWD", ""),
        ssl_mode=ssl_mode,
        ssl_ca=ssl_ca,
    )
