"""Aurora's lists of TLS ciphers, as the ciphers that do the same with Boreal's certificates. Pure.

Aurora's certificates have RSA keys by default and Boreal's have ECDSA keys, so a list of RSA
ciphers would lock out every client of TLS 1.2. A cipher's encryption and hash are kept; its key
exchange and signature become ECDHE and ECDSA.
"""

from __future__ import annotations

import re
from typing import Final

from boreal.errors import BadUsage

TLS_13_SUITES: Final = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384")
_CIPHER: Final = re.compile(
    r"(?:TLS-)?(?:(?:ECDHE|DHE)-)?(?:(?:RSA|ECDSA)-)?(?:WITH-)?"
    r"(?:CHACHA20-POLY1305(?:-SHA256)?|AES-?(?P<bits>128|256)-(?:(?P<gcm>GCM-)|CBC-)?"
    r"SHA(?P<sha2>256|384)?)"
)
"""The name of a TLS 1.2 cipher, by OpenSSL or by IANA, with hyphens for underscores."""


def names(text: str) -> list[str]:
    """The entries of a list that commas or colons separate."""
    return [each.strip() for each in re.split("[,:]", text)]


def for_ecdsa(setting: str, text: str, *, has_cbc: bool = True) -> str:
    """Translate a list of ciphers to OpenSSL's notation, with the suites of TLS 1.3 at its end.

    For a server without CBC ciphers, those become GCM. Raises BadUsage for an unknown cipher.
    """
    suites = [each for each in names(text) if each in TLS_13_SUITES]
    ciphers = (_cipher(setting, x, has_cbc=has_cbc) for x in names(text) if x not in suites)
    return ":".join(dict.fromkeys((*ciphers, *suites)))


def _cipher(setting: str, name: str, *, has_cbc: bool) -> str:
    found = _CIPHER.fullmatch(name.replace("_", "-"))
    if found is None:
        raise BadUsage(
            f"{setting} cannot have {name[:100]!r}: list ciphers by name, separated by commas, "
            "such as ECDHE-RSA-AES256-GCM-SHA384"
        )
    if not found["bits"]:
        return "ECDHE-ECDSA-CHACHA20-POLY1305"
    is_gcm = bool(found["gcm"]) or not has_cbc
    sha2 = {"128": "256", "256": "384"}[found["bits"]] if is_gcm or found["sha2"] else ""
    return f"ECDHE-ECDSA-AES{found['bits']}-{'GCM-' * is_gcm}SHA{sha2}"
