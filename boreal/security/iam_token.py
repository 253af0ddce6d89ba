"""Verification of IAM database authentication tokens. Pure.

`aws rds generate-db-auth-token` creates a token offline. It is a presigned URL, without its scheme,
for the action `connect` of the service `rds-db` at the database's own host and port:

    HOST:PORT/?Action=connect&DBUser=ROLE&X-Amz-Algorithm=AWS4-HMAC-SHA256
        &X-Amz-Credential=ACCESSKEYID/YYYYMMDD/REGION/rds-db/aws4_request
        &X-Amz-Date=YYYYMMDDTHHMMSSZ&X-Amz-Expires=900&X-Amz-SignedHeaders=host&X-Amz-Signature=...

Some clients omit the slash or add parameters such as X-Amz-Security-Token. All parameters must be
signed. The region is signed too, but any region is accepted.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from dataclasses import replace
from datetime import datetime, timedelta
from urllib.parse import unquote, urlsplit

from boreal.errors import InvalidToken
from boreal.model.host_names import with_own_account_id
from boreal.security import sigv4

MAX_BYTES = 4096
"""The size limit of a token. Real ones have 300 to 1,500 bytes."""
LIFETIME = timedelta(minutes=15)
"""Upper bound on a token's X-Amz-Expires."""
DISABLED = (
    "IAM authentication is off for this cluster; turn it on with "
    "`aws rds modify-db-cluster --db-cluster-identifier NAME --enable-iam-database-authentication`"
)
"""The reason for refusing a valid token of a cluster without IAM authentication."""
_SERVICE = "rds-db"
_TOKEN = re.compile(r"(?P<address>[\w.:\[\]-]+:\d+)/?\?(?P<query>[!-\"$-~]+)", re.ASCII)


def check(
    token: str,
    role: str,
    addresses: Collection[str],
    secret_of: Callable[[str], str | None],
    now: datetime,
) -> None:
    """Raise InvalidToken, with the reason, unless `token` lets `role` log in.

    `addresses` are the database's HOST:PORT names, and the token must have one of them. One
    without a port is a name of `boreal.model.host_names`, which a token may have with any port,
    because `boreal exec` chooses its own, and with any account ID.
    `secret_of` returns an access key's secret, or None. `now` has a time zone.
    """
    address, parameters = _parse(token)
    try:
        signature = sigv4.from_query(parameters)
        if signature.service != _SERVICE or signature.signed_headers != {"host"}:
            raise InvalidToken(f"it is not a token for {_SERVICE} with only the host signed")
        key = signature.access_key
        secret = secret_of(key)
        if secret is None:
            raise InvalidToken(f"there is no access key {key!r}")
        # Checked first, so that the values in later messages can be trusted.
        if not signature.matches(secret, "GET", f"https://{address}/", parameters.items(), {}):
            raise InvalidToken(f"it is not signed with the secret of access key {key}")
        replace(signature, lifetime=min(signature.lifetime or LIFETIME, LIFETIME)).check_time(now)
    except sigv4.SignatureError as error:
        raise InvalidToken(error.message.replace("Request has", "it has")) from error
    if parameters["DBUser"] != role:
        raise InvalidToken(f"it is for the role {parameters['DBUser']!r}")
    named = {address.lower(), with_own_account_id(address.rpartition(":")[0])}
    if named.isdisjoint(each.lower() for each in addresses):
        raise InvalidToken(f"it is for {address}, by which this cluster is not known")


def credentials_of(token: str) -> tuple[str, str]:
    """A token's access key and session token ("" without one), unverified. Raises InvalidToken."""
    _, parameters = _parse(token)
    access_key = parameters.get("X-Amz-Credential", "").rsplit("/", 4)[0]
    return access_key, parameters.get("X-Amz-Security-Token", "")


def _parse(token: str) -> tuple[str, dict[str, str]]:
    """Split a token into its HOST:PORT and its decoded parameters. Raises InvalidToken."""
    if len(token) > MAX_BYTES:
        raise InvalidToken(f"it is longer than {MAX_BYTES} bytes")
    found = _TOKEN.fullmatch(token)
    if found is None or not _is_address(found["address"]):
        raise InvalidToken("no token was given; it may be a password")
    pairs = [pair.partition("=") for pair in found["query"].split("&")]
    try:
        parameters = {
            unquote(name, errors="strict"): unquote(value, errors="strict")
            for name, _, value in pairs
        }
    except UnicodeDecodeError as error:
        raise InvalidToken("it is not in UTF-8") from error
    if len(parameters) < len(pairs):
        raise InvalidToken("it has a parameter twice")
    if parameters.get("Action") != "connect" or "DBUser" not in parameters:
        raise InvalidToken("it needs Action=connect and a DBUser")
    return found["address"], parameters


def _is_address(address: str) -> bool:
    try:
        return urlsplit(f"//{address}").port is not None
    except ValueError:  # a port beyond 65535, or brackets around anything but an IPv6 address
        return False
