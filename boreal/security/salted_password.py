"""Derives a cluster's password from the fleet's; `boreal.model.password_salt` says why."""

from __future__ import annotations

import hmac


def salted(fleet_password: str, salt: str) -> str:
    """The password of the user `boreal` in a cluster with this salt, which may be empty."""
    if not salt:
        return fleet_password
    return hmac.digest(salt.encode(), fleet_password.encode(), "sha256")[:16].hex()
