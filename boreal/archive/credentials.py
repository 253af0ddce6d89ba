"""A store's credentials and address, from the environment and the providers' usual files."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from boreal.archive.url import parse_url
from boreal.errors import ArchiveDenied, BadUsage
from boreal.system import user_text

if TYPE_CHECKING:
    from boreal.archive.aws_settings import AwsSettings

_OWN: Final = {
    "endpoint": "BOREAL_ARCHIVE_ENDPOINT",
    "region": "BOREAL_ARCHIVE_REGION",
    "access_key_id": "BOREAL_ARCHIVE_ACCESS_KEY_ID",
    "secret_access_key": "BOREAL_ARCHIVE_SECRET_ACCESS_KEY",
    "session_token": "BOREAL_ARCHIVE_SESSION_TOKEN",
}
VARIABLES: Final = tuple(_OWN.values())
"""Boreal's own environment variables for an archive, which override the cloud providers'."""
_AZURE: Final = {
    "account_name": ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"),
    "account_key": ("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"),
    "sas_key": ("AZURE_STORAGE_SAS_TOKEN",),
    "client_id": ("AZURE_CLIENT_ID",),
    "client_secret": ("AZURE_CLIENT_SECRET",),
    "tenant_id": ("AZURE_TENANT_ID",),
    "federated_token_file": ("AZURE_FEDERATED_TOKEN_FILE",),
    "endpoint": (_OWN["endpoint"], "AZURE_STORAGE_ENDPOINT"),
}
_OPTIONS: Final = {
    "s3": {*_OWN, "authorities"},
    "gs": {"endpoint", "service_account_key", "application_credentials"},
    "az": set(_AZURE),
}
_PROOFS: Final = {
    "s3": {"secret_access_key"},
    "gs": {"service_account_key", "application_credentials"},
    "az": {"account_key", "sas_key", "client_secret", "federated_token_file"},
}
"""The options that authenticate a client, by URL scheme. Without one of them, obstore would ask the
machine's metadata service.
"""
_PATHS: Final = frozenset({"application_credentials", "federated_token_file"})
_GOOGLE_TOKEN: Final = "GOOGLE_BEARER_TOKEN"  # noqa: S105 - a variable's name
"""The variable for a Google access token. obstore reads it even if it is given a service account's
key.
"""
PUBLIC: Final = frozenset({"endpoint", "region", "account_name"})
"""The store options that are not secret, so that a message may show them."""
REMEDIES: Final = {
    "s3": "set BOREAL_ARCHIVE_ACCESS_KEY_ID and BOREAL_ARCHIVE_SECRET_ACCESS_KEY, or use ~/.aws",
    "gs": "set GOOGLE_APPLICATION_CREDENTIALS to a service account's key file",
    "az": "set AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
}


def credentials_for(url: str) -> dict[str, str]:
    """Find this process's credentials for a store, as `ArchiveAccess.credentials`; empty if none.

    It may block. Raises ArchiveDenied if a file or a profile cannot be used.
    """
    return CredentialSource(parse_url(url).scheme).current()


class CredentialSource:
    """Looks up the credentials for one kind of store anew at each call, to pick up rotated keys."""

    def __init__(self, scheme: str) -> None:
        self._scheme = scheme
        self._aws: AwsSettings | None = None

    def current(self) -> dict[str, str]:
        """Look up the store's credentials and address now. It may block, and raises
        ArchiveDenied.
        """
        match self._scheme:
            case "s3":
                found = self._s3()
            case "gs":
                found = _google()
            case "az":
                found = {option: _first(*names) for option, names in _AZURE.items()}
            case _:
                found = {}
        return {option: value for option, value in found.items() if value}

    def _s3(self) -> dict[str, str]:
        from boreal.archive.aws_settings import AwsSettings  # botocore takes 0.2 s

        own = {option: _first(name) for option, name in _OWN.items()}
        if bool(own["access_key_id"]) != bool(own["secret_access_key"]):
            raise ArchiveDenied(
                f"set both {_OWN['access_key_id']} and {_OWN['secret_access_key']}, or neither"
            )
        self._aws = self._aws or AwsSettings()
        return self._aws.complete(own)


def check_options(scheme: str, options: Mapping[str, str]) -> None:
    """Validate a store's options. Raises BadUsage for an unknown one, and ArchiveDenied if they
    have no credentials.
    """
    if unknown := set(options) - _OPTIONS[scheme]:
        raise BadUsage(f"{scheme}:// has no option {min(unknown)[:40]!r}")
    if "endpoint" in options and not _is_plain_url(options["endpoint"]):
        raise BadUsage(
            f"{_OWN['endpoint']} must be http://HOST:PORT or https://HOST, without credentials"
        )
    # For S3, botocore has asked the metadata service already, if it may.
    no_metadata = scheme == "s3" or _first("AWS_EC2_METADATA_DISABLED").lower() == "true"
    if no_metadata and not _PROOFS[scheme] & set(options):
        ignored = scheme == "s3" and _first("AWS_ENDPOINT_URL")
        raise ArchiveDenied(
            f"there are no credentials for {scheme}://: {REMEDIES[scheme]}"
            + (". AWS_ACCESS_KEY_ID is ignored while AWS_ENDPOINT_URL is set" if ignored else "")
        )


def check_given(scheme: str, options: Mapping[str, str]) -> None:
    """Refuse a client's options that could send this process's identity to the client's host.

    obstore takes what is missing from the environment or the machine. Raises BadUsage.
    """
    if not re.fullmatch("[A-Za-z0-9]+", options.get("account_name", "none")):  # it is in the host
        raise BadUsage("AZURE_STORAGE_ACCOUNT_NAME must consist of letters and digits")
    if scheme == "gs" and _first(_GOOGLE_TOKEN):
        raise BadUsage(f"the replicator has {_GOOGLE_TOKEN}, so it takes no client's credentials")
    if scheme == "s3" or "endpoint" not in options:
        return
    if scheme == "az":
        needed = "AZURE_STORAGE_ACCOUNT_NAME with an account key or a SAS token"
        secret = options.get("account_key") or options.get("sas_key")
        complete = bool(secret and options.get("account_name"))
    else:
        needed, complete = "a service account's key", bool(options.get("service_account_key"))
    if not complete or _PATHS & set(options):
        raise BadUsage(
            f"an endpoint for {scheme}:// needs {needed}, and no credentials that the replicator "
            "would read from a file"
        )


def _is_plain_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
        return (
            parts.scheme in ("http", "https")
            and bool(parts.hostname)
            and parts.port != 0
            and all(
                "!" <= character <= "~" and character not in '@?#"<>\\^`{|}' for character in text
            )
        )
    except ValueError:
        return False


def _google() -> dict[str, str]:
    options = {
        "endpoint": _first(_OWN["endpoint"]),
        "service_account_key": _first("GOOGLE_SERVICE_ACCOUNT_KEY"),
    }
    named = _first("GOOGLE_APPLICATION_CREDENTIALS")
    path = Path(named or Path.home() / ".config/gcloud/application_default_credentials.json")
    if options["service_account_key"] or not (named or path.exists()):
        return options
    try:
        text = user_text.read(path)
        kind = json.loads(text)["type"]
    except OSError, ValueError, LookupError, TypeError:
        raise ArchiveDenied(f"{path} cannot be read as Google credentials") from None
    if kind == "service_account":
        return options | {"service_account_key": text}
    return options | {"application_credentials": str(path.absolute())}


def _first(*variables: str) -> str:
    """The stripped value of the first of the environment variables that is not empty.

    Secrets made from files often end with a newline.
    """
    return next(filter(None, (os.environ.get(name, "").strip() for name in variables)), "")
