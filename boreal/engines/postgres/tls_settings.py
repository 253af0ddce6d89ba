"""PostgreSQL's settings that choose TLS versions and ciphers. Pure.

The shim does TLS and reads them (shim/tls.c), so PostgreSQL does not check them. Boreal's own
clients log in over TLS too, so a choice must leave a handshake possible.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines import tls_ciphers
from boreal.errors import BadUsage

_MINIMUM, _MAXIMUM = "ssl_min_protocol_version", "ssl_max_protocol_version"
_CIPHERS, _SUITES, _GROUPS = "ssl_ciphers", "ssl_tls13_ciphers", "ssl_groups"
VERSIONS: Final = (_MINIMUM, _MAXIMUM)
NAMES: Final = (*VERSIONS, _CIPHERS, _SUITES, _GROUPS)
_CLASSIC_GROUPS: Final = ("X25519", "prime256v1", "secp384r1")
_CHOICES: Final = {
    _SUITES: tls_ciphers.TLS_13_SUITES,
    _GROUPS: (*_CLASSIC_GROUPS, "X25519MLKEM768", "SecP256r1MLKEM768"),
}


def for_server(chosen: Mapping[str, str]) -> dict[str, str]:
    """The lists among the `chosen` settings in OpenSSL's notation. Raises BadUsage."""
    lists = {x: tls_ciphers.names(chosen[x]) for x in _CHOICES if x in chosen}
    for name, entries in lists.items():
        if not set(entries) <= set(_CHOICES[name]):
            raise BadUsage(f"{name} is a list of {', '.join(_CHOICES[name])}")
    values = {name: ":".join(entries) for name, entries in lists.items()}
    if _CIPHERS in chosen:
        values[_CIPHERS] = tls_ciphers.for_ecdsa(_CIPHERS, chosen[_CIPHERS])
    return values


def check(chosen: Mapping[str, str]) -> None:
    """Raise BadUsage for an invalid list, or if the settings would lock out Boreal's clients."""
    lists = for_server(chosen)
    if _GROUPS in lists and not set(lists[_GROUPS].split(":")) & set(_CLASSIC_GROUPS):
        raise BadUsage(
            f"{_GROUPS} needs one of {', '.join(_CLASSIC_GROUPS)}, for Boreal's own connections"
        )
    maximum = chosen.get(_MAXIMUM, "").lower()
    needs_13 = chosen.get(_MINIMUM, "").lower() == "tlsv1.3"
    needs_13 |= lists.get(_CIPHERS, "").startswith(tls_ciphers.TLS_13_SUITES)
    if maximum in {"tlsv1", "tlsv1.1"} or (needs_13 and maximum == "tlsv1.2"):
        raise BadUsage(
            f"no client could connect with TLS up to {chosen[_MAXIMUM]}: the oldest version is "
            f"TLSv1.2, or what {_MINIMUM} and {_CIPHERS} allow. Raise {_MAXIMUM}"
        )
