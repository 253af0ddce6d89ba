"""An archive in S3, Google Cloud Storage or Azure Blob Storage, through obstore."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from ipaddress import ip_address
from typing import Any, Final
from urllib.parse import urlsplit
from urllib.request import getproxies

from obstore.exceptions import BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import AzureStore, GCSStore, S3Store

from boreal.archive.credentials import (
    PUBLIC,
    REMEDIES,
    CredentialSource,
    check_given,
    check_options,
)
from boreal.archive.store.backend import StoredObject, check_size
from boreal.archive.url import Location
from boreal.errors import (
    ArchiveDenied,
    ArchiveFull,
    ArchiveUnavailable,
    ArchiveUnreachable,
    MissingObject,
)

_Client = S3Store | GCSStore | AzureStore

_CREDENTIALS_S: Final = 60.0
"""How long credentials are used before they are looked up again. botocore renews those of a role
at least ten minutes before they expire."""
_RETRIES: Final = {
    "max_retries": 3,
    "retry_timeout": timedelta(seconds=10),
    "backoff": {
        "init_backoff": timedelta(milliseconds=100),
        "max_backoff": timedelta(seconds=1),
        "base": 2,
    },
}
_STATUS: Final = re.compile(r"status code: (\d{3})")
_CODE: Final = re.compile(r"<Code>(\w{1,60})</Code>")
_FULL: Final = re.compile(r"Quota|StorageFull|InsufficientStorage|^507")
_NO_BUCKET: Final = re.compile(r"NoSuchBucket|ContainerNotFound|^404")
_WRONG_REGION: Final = re.compile(r"Redirect|AuthorizationHeaderMalformed|^30")
_DENIED: Final = re.compile(r"Token|AccessDenied|^40[13]")


class Bucket:
    """A store backend for a cloud bucket, implemented with obstore.

    obstore's errors quote URLs and response bodies, which can hold signatures and tokens. Only the
    HTTP status and the store's error code are passed on, and the error is not chained.
    """

    def __init__(self, location: Location, credentials: Mapping[str, str] | None) -> None:
        self._location = location
        self._given = dict(credentials or {})
        self._source = CredentialSource(location.scheme)
        self._options: dict[str, str] = {}
        self._client: _Client | None = None
        self._valid_until = 0.0

    async def put(self, name: str, data: bytes) -> None:
        """Upload an object in a single request, replacing any of that name."""
        async with self._calling(f"write {name}") as client:
            # In one request: an interrupted multipart upload would be billed, and never be seen.
            await client.put_async(name, data, use_multipart=False)

    async def get(self, name: str) -> bytes:
        """Download a whole object. Raises MissingObject."""
        async with self._calling(f"read {name}") as client:
            try:
                result = await client.get_async(name)
            except FileNotFoundError as error:
                if _NO_BUCKET.search(_code(error)):
                    raise
            else:
                check_size(name, result.meta["size"])
                return bytes(await result.bytes_async())
        raise MissingObject(f"{name} is missing")

    async def list(self, prefix: str) -> AsyncIterator[Sequence[StoredObject]]:
        """Yield the objects under `prefix` in pages, in the order of their names."""
        async with self._calling(f"list {prefix}/") as client:
            async for page in client.list(prefix, chunk_size=1000):
                yield [
                    StoredObject(
                        meta["path"], meta["size"], int(meta["last_modified"].timestamp() * 1e6)
                    )
                    for meta in page
                    # The S3 console stores an empty object for a folder.
                    if meta["size"] or meta["path"].strip("/") != prefix
                ]

    async def delete(self, names: Sequence[str]) -> None:
        """Delete objects from the bucket. One that does not exist is no error."""
        async with self._calling(f"delete {names[0]}") as client:
            try:
                await client.delete_async(names)
            except FileNotFoundError:  # Google and Azure stop at an object that is gone
                for name in names:
                    with suppress(FileNotFoundError):
                        await client.delete_async(name)

    @asynccontextmanager
    async def _calling(self, what: str) -> AsyncIterator[_Client]:
        client = await self._connected()
        try:
            yield client
        except (BaseError, OSError, ValueError) as error:
            self._valid_until = 0.0  # the key may have been rotated
            failure = self._translated(error, what)
        else:
            return
        raise failure from None

    async def _connected(self) -> _Client:
        if self._client is None or time.monotonic() >= self._valid_until:
            options = self._given or await asyncio.to_thread(self._source.current)
            if self._client is None or options != self._options:
                given = bool(self._given)
                if given:
                    check_given(self._location.scheme, options)
                check_options(self._location.scheme, options)
                self._client = await asyncio.to_thread(
                    _client, self._location, options, given=given
                )
                self._options = options
            self._valid_until = time.monotonic() + _CREDENTIALS_S
        return self._client

    def _translated(self, error: Exception, what: str) -> ArchiveUnavailable:
        status = _STATUS.search(str(error))
        answer = f"{status[1] if status else ''} {_code(error)}".strip()
        shown = {option: value for option, value in self._options.items() if option in PUBLIC}
        where = f"{self._location}" + (f" at {shown['endpoint']}" if "endpoint" in shown else "")
        start = f"cannot {what} in {where}"
        if _FULL.search(answer):
            return ArchiveFull(
                f"{start}: it is full ({answer}). Raise its quota, or shorten the retention"
            )
        if _NO_BUCKET.search(answer) or isinstance(error, FileNotFoundError):
            return ArchiveDenied(f"{start}: there is no such bucket. Create it")
        if _WRONG_REGION.search(answer) or "redirect without LOCATION" in str(error):
            return ArchiveDenied(
                f"{start}: the bucket is in another region. Set BOREAL_ARCHIVE_REGION"
            )
        if _DENIED.search(answer) or isinstance(
            error, PermissionDeniedError | UnauthenticatedError
        ):
            return ArchiveDenied(
                f"{start}: it refuses the credentials ({answer or 'access denied'}). They must "
                f"allow to list, read, write and delete; {REMEDIES[self._location.scheme]}"
            )
        why = f"it answers {answer}" if answer else _network_cause(error)
        return ArchiveUnreachable(f"{start}: {why}. Check the store and the network to it")


def _code(error: Exception) -> str:
    found = _CODE.search(str(error))
    return found[1] if found else ""


def _network_cause(error: Exception) -> str:
    text = str(error).lower()
    for sign, cause in (
        ("refused", "the connection is refused"),
        ("dns error", "its host name is unknown"),
        ("certificate", "its TLS certificate is not trusted"),
    ):
        if sign in text:
            return cause
    return "there is no valid answer"


def _client(location: Location, options: Mapping[str, str], *, given: bool) -> _Client:
    config: Any = dict(options)
    common: dict[str, Any] = {
        "prefix": location.prefix or None,
        "retry_config": _RETRIES,
        "client_options": {
            "allow_http": options.get("endpoint", "").startswith("http://"),
            "connect_timeout": timedelta(seconds=5),
            "timeout": timedelta(minutes=10),  # `Store` sets the deadline, by the object's size
            **_proxy_options(options.get("endpoint", "")),
        },
    }
    if "authorities" in options:
        common["client_options"]["root_certificate"] = options["authorities"]
    try:
        if location.scheme == "s3":
            return _s3_client(location.bucket, options, common)
        if location.scheme == "az":
            if given and (options.get("account_key") or options.get("sas_key")):
                return _azure_client(location.bucket, options, common)
            return AzureStore(location.bucket, config=config, **common)
        if "endpoint" in config:
            config["base_url"] = config.pop("endpoint")
        return GCSStore(location.bucket, config=config, **common)
    except BaseError, ValueError, KeyError:
        raise ArchiveDenied(
            f"the credentials for {location} are malformed or incomplete: "
            f"{REMEDIES[location.scheme]}"
        ) from None


def _proxy_options(endpoint: str) -> dict[str, str]:
    """The client options that bypass the user's proxy for a store that it cannot reach: one on
    loopback, or one whose name has no domain, as a container's.

    obstore takes exceptions only together with a proxy, which an identity provider may need.
    """
    host, proxies = urlsplit(endpoint).hostname or "", getproxies()
    try:
        is_local = ip_address(host).is_loopback
    except ValueError:
        is_local = bool(host) and "." not in host.removesuffix(".localhost")
    proxy = proxies.get("https") or proxies.get("http") or proxies.get("all")
    if not (is_local and proxy):
        return {}
    return {"proxy_url": proxy, "proxy_excludes": f"{host},{proxies.get('no', '')}"}


def _azure_client(
    container: str, options: Mapping[str, str], common: Mapping[str, Any]
) -> AzureStore:
    """Create an Azure client that uses only the given account key or SAS token.

    They go through a credential provider, because only that overrides the AZURE_* variables.
    """
    key, account = options.get("account_key"), options["account_name"]
    secret = {"access_key": key} if key else {"sas_token": options["sas_key"]}
    credential: Any = {**secret, "expires_at": None}
    return AzureStore(
        container,
        account_name=account,
        endpoint=options.get("endpoint", f"https://{account}.blob.core.windows.net"),
        use_emulator=False,
        credential_provider=lambda: credential,
        **common,
    )


def _s3_client(bucket: str, options: Mapping[str, str], common: Mapping[str, Any]) -> S3Store:
    """Create an S3 client with every option set, since obstore fills the others from AWS_*
    variables.
    """
    region, endpoint = options["region"], options["endpoint"]
    credential: Any = {
        "access_key_id": options["access_key_id"],
        "secret_access_key": options["secret_access_key"],
        "token": options.get("session_token"),
        "expires_at": None,
    }
    # obstore panics on what cannot be in a header.
    texts = (credential["access_key_id"], credential["token"] or "")
    if not re.fullmatch(r"[\w-]+", region, re.ASCII) or not re.fullmatch("[!-~]+", "".join(texts)):
        raise ValueError("a character that is not allowed")
    return S3Store(
        bucket,
        region=region,
        endpoint=endpoint,
        aws_endpoint_url_s3=endpoint,
        virtual_hosted_style_request=False,
        credential_provider=lambda: credential,
        **common,
    )
