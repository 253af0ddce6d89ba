"""Hides a cluster's secrets in the texts of reports, which CI systems publish.

An application gets the master password and the AWS API's secret key, and may print them. Redact a
text before it is shortened, since a part of a secret is not recognized.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import IO
from urllib.parse import unquote, urlsplit

from psycopg.conninfo import conninfo_to_dict

from boreal.engines import MYSQL
from boreal.local import aws, cluster, master_login
from lab.results.result import Result
from lab.sessions import engine_of

_BY_CONTEXT = (
    r"(?<=://)[^\s:/@]*:(?P<password>[^\s/@]+)@",
    r"\b(?:PGPASSWORD|MYSQL_PWD)=(?P<variable>\S+)",
    r"X-Amz-Signature=(?P<token>\w+)",
)
"""The secrets that are known by their place: a password in a URL or in a client's variable, and an
IAM token.
"""
_BASE64_GROUP_BYTES = 3


def redact(text: str, secrets: Iterable[str]) -> str:
    """Replace each secret in a text by as many asterisks. Pure.

    A secret is also found in hexadecimal, in Base64, and with the escapes of URLs, JSON, HTML and
    string literals.
    """
    for pattern in _patterns(frozenset(filter(None, secrets))):
        text = pattern.sub(_masked, text)
    return text


def _masked(found: re.Match[str]) -> str:
    start, end = (offset - found.start() for offset in found.span(found.lastgroup or 0))
    return found[0][:start] + "*" * (end - start) + found[0][end:]


@lru_cache(maxsize=16)
def _patterns(secrets: frozenset[str]) -> list[re.Pattern[str]]:
    # The longest first, because one secret may be a part of another.
    forms = [form for secret in sorted(secrets, key=len, reverse=True) for form in _forms(secret)]
    return [re.compile(each) for each in (*forms, *_BY_CONTEXT)]


def _forms(secret: str) -> Iterator[str]:
    """Yield a regular expression for each encoding of a secret."""
    yield "".join(map(_escapable, secret))
    raw = secret.encode()
    yield f"(?i:{raw.hex()})"
    # Within a longer text, the first and the last digit also depend on the secret's neighbours.
    for offset in range(_BASE64_GROUP_BYTES):
        digits = base64.b64encode(bytes(offset) + raw).decode()
        if own := digits[(offset * 8 + 5) // 6 : (offset + len(raw)) * 8 // 6]:
            yield own.replace("+", "[-+]").replace("/", "[_/]")


def _escapable(character: str) -> str:
    if character.isascii() and character.isalnum():
        return character
    percent = "".join(f"%(?:25)?{byte:02x}" for byte in character.encode())
    return rf"(?i:{percent}|&#?\w+;|\\u{ord(character):04x}|\\{{0,3}}{re.escape(character)})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Redactor:
    """Hides the password of a connection string, and the secrets of a local cluster."""

    dsn: str = field(default="", repr=False)
    state_dir: Path | None = None
    """The cluster's directory. It is read at each use: `boreal exec` may create the AWS key."""

    def text(self, text: str) -> str:
        """Return a text with asterisks in place of the secrets."""
        return redact(text, self._secrets())

    def result(self, result: Result) -> Result:
        """Return a result without secrets in the user's commands, which its verdicts quote."""
        verdicts = tuple(
            replace(x, summary=self.text(x.summary), evidence=tuple(map(self.text, x.evidence)))
            for x in result.verdicts
        )
        return replace(result, command=self.text(result.command), verdicts=verdicts)

    def copy(self, source: IO[bytes], target: Path) -> None:
        """Write the rest of an open file to `target`, without the secrets."""
        secrets = list(self._secrets())
        with target.open("wb") as copy:
            while lines := b"".join(source.readlines(2**20)):
                text = redact(lines.decode(errors="surrogateescape"), secrets)
                copy.write(text.encode(errors="surrogateescape"))

    def _secrets(self) -> Iterator[str]:
        if self.dsn and engine_of(self.dsn) == MYSQL:
            yield unquote(urlsplit(self.dsn).password or "")
        else:
            yield str(conninfo_to_dict(self.dsn).get("password", ""))
        if self.state_dir and (self.state_dir / "cluster.json").exists():
            config = cluster.load(self.state_dir)
            yield from (config.password, config.fleet.master_password)
            # A clone's application gets the password of the clone's source.
            for home in config.fleet.directory.glob(f"{cluster.CLUSTERS}/*/"):
                if login := master_login.read(home):
                    yield login.password
            if service := aws.find(config.fleet.directory):
                yield service.secret_key
