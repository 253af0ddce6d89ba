"""Temporary credentials. Pure.

Nothing is stored for a session: its token holds it, and its key pair is derived from the token and
the account's signing key. So only a token that this service made fits an access key id.
"""

from __future__ import annotations

import base64
import hmac
import json
import zlib
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Final

MAX_TOKEN_CHARACTERS: Final = 2048
"""It is part of a login token, which has at most 4,096."""
_FORMAT: Final = "1"
"""A token's first character."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """An assumed role."""

    role: str
    role_id: str
    """A later role of the same name has another."""
    name: str
    expires_at: int
    nonce: str
    policy: str = ""
    policy_arns: Sequence[str] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """What AssumeRole returns."""

    access_key: str
    secret: str = field(repr=False)
    token: str = field(repr=False)


def issue(signing_key: bytes, session: Session) -> Credentials:
    """The credentials of a new session."""
    packed = zlib.compress(json.dumps(asdict(session), separators=(",", ":")).encode())
    return credentials_for(signing_key, _FORMAT + base64.urlsafe_b64encode(packed).decode())


def credentials_for(signing_key: bytes, token: str) -> Credentials:
    """The key pair that belongs to a token."""
    text = token.encode(errors="replace")
    key_id, secret = (hmac.digest(signing_key, use + text, "sha256") for use in (b"id:", b"key:"))
    return Credentials(
        access_key="ASIA" + base64.b32encode(key_id[:10]).decode(),
        secret=base64.b64encode(secret[:30]).decode(),
        token=token,
    )


def read(signing_key: bytes, access_key: str, token: str) -> Session | None:
    """The session in a token, which may have expired; None unless it was issued with that key."""
    expected = credentials_for(signing_key, token).access_key
    if not hmac.compare_digest(expected.encode(), access_key.encode(errors="replace")):
        return None
    packed = base64.urlsafe_b64decode(token.removeprefix(_FORMAT))
    return Session(**json.loads(zlib.decompress(packed)))
