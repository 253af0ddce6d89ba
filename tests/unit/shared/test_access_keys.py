"""Goal: an access keys file edited by hand is read, or refused with its name and the line.

Method: files as editors write them, for the reader alone and behind a real server and boto3.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from boreal.errors import BadUsage
from boreal.security.access_keys import AccessKeys
from tests.support.aws_api.serving import Handler, client, serving


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_byte_order_mark_is_accepted(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "keys.json"
    path.write_text('{\r\n"A": "secret"\r\n}\r\n', encoding=encoding)
    assert AccessKeys(path).secret_of("A") == "secret"


@pytest.mark.parametrize(
    ("content", "line", "reason"),
    [
        (b'{\n"A": "hush",\n// old\n"B": "b"}', 3, "no comments"),
        (b'# keys\n{"A": "hush"}', 1, "no comments"),
        (b'{\n"A": "hush",\n}', 2, "trailing comma"),
        (b'{\n"A": "hush"\n"B": "b"}', 3, "delimiter"),
        (b'\n["A", "hush"]', 2, "not a JSON object"),
        (b'{\n"A": "hush",\n"B": {"secret": "hush"}}', 3, "not a string"),
        (b'{\n"A": "hush\xe9"}', 2, "not UTF-8"),
        (b"", 1, "Expecting value"),
    ],
)
def test_a_mistake_is_located(tmp_path: Path, content: bytes, line: int, reason: str) -> None:
    path = tmp_path / "keys.json"
    path.write_bytes(content)
    with pytest.raises(BadUsage, match=f"keys.json, line {line}[,:] .*{reason}") as raised:
        AccessKeys(path).secret_of("A")
    assert "hush" not in raised.value.message


async def test_the_caller_is_told_of_it(tmp_path: Path) -> None:
    path = tmp_path / "keys.json"
    path.write_text('{"A": "a",}')
    async with serving(Handler(), secret_of=AccessKeys(path).secret_of) as url:
        with client("sts", url) as sts, pytest.raises(ClientError, match="line 1") as raised:
            await asyncio.to_thread(sts.get_caller_identity)
    assert raised.value.response["ResponseMetadata"]["HTTPStatusCode"] == 403
