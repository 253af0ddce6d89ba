"""A real server of `aws_api.wire` for tests, and AWS's own clients for it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import boto3
from aiohttp import web
from botocore.config import Config

from aws_api.wire.connections import Runner
from aws_api.wire.server import ReadTimeouts, application
from aws_api.wire.signature import Caller

ACCESS_KEY = "AKIDEXAMPLE"
SECRET = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
REGION = "eu-north-1"
SERVED = ("rds", "rds-data", "secretsmanager", "sts", "monitoring", "pi", "logs", "sns", "iam")
DEFAULT_TIMEOUTS = ReadTimeouts()


@dataclass(slots=True, kw_only=True)
class Handler:
    """Records its calls, and returns or raises `result`."""

    result: Mapping[str, Any] | Exception = field(default_factory=dict)
    calls: list[tuple[str, dict[str, Any], Caller]] = field(default_factory=list)

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: Caller
    ) -> Mapping[str, Any]:
        self.calls.append((operation, parameters, caller))
        if isinstance(self.result, Exception):
            raise self.result
        return self.result


def raw_query(url: str) -> tuple[tuple[str, str], ...]:
    """The names and values in a URL's query string."""
    return tuple(parse_qsl(urlsplit(url).query, keep_blank_values=True))


def now() -> datetime:
    return datetime.now(UTC)


@asynccontextmanager
async def serving(
    handler: Handler,
    clock: Callable[[], datetime] = now,
    timeouts: ReadTimeouts = DEFAULT_TIMEOUTS,
    secret_of: Callable[[str], str | None] = {ACCESS_KEY: SECRET}.get,
) -> AsyncIterator[str]:
    """Within it, `handler` serves every service at the URL that is given."""
    services = dict.fromkeys(SERVED, handler)
    runner = Runner(application(services, secret_of, clock, timeouts))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


@contextmanager
def client(
    service: str,
    url: str,
    *,
    access_key: str = ACCESS_KEY,
    secret: str = SECRET,
    session_token: str | None = None,
) -> Iterator[Any]:
    """A boto3 client for `url`, without proxies or retries."""
    made = boto3.client(
        service,
        endpoint_url=url,
        region_name=REGION,
        aws_access_key_id=access_key,
        aws_secret_access_key=secret,
        aws_session_token=session_token,
        config=Config(retries={"total_max_attempts": 1}, proxies={}, parameter_validation=False),
    )
    try:
        yield made
    finally:
        made.close()
