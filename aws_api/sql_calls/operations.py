"""Carries out S3 imports, S3 exports and Lambda invocations for SQL sessions.

The arguments are those of the SQL functions, with an empty string for NULL.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
import zlib
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import Any, Final

from aws_api import names
from aws_api.emulator import EmulatorRefusal
from aws_api.iam.principals import Principal
from aws_api.rds.roles import LAMBDA, S3_EXPORT, S3_IMPORT
from aws_api.sql_calls import frames
from aws_api.sql_calls.access import Access, require
from aws_api.sql_calls.frames import Backend
from boreal.errors import BadUsage, BorealError, CorruptData, Failed

_PART_BYTES: Final = 8 << 20
"""The size of a part of a multipart upload. S3 takes 10,000, so an export has at most 78 GiB."""
_READ_BYTES: Final = 128 * 1024
_S3_S: Final = 300.0
_ABORT_S: Final = 3.0
_GZIP: Final = zlib.MAX_WBITS | 16
_KMS_KEY: Final = re.compile(r"[!-~]{0,2048}")
_LAMBDA_S: Final = 910.0
"""The timeout of a Lambda invocation. A function runs for 15 minutes at most."""
_MAX_KEY_BYTES: Final = 1024
_BUCKET: Final = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_FUNCTION: Final = re.compile(
    rf"(?:arn:aws:lambda:(?P<region>[a-z0-9-]+):)?(?:{names.ACCOUNT}:function:)?"
    r"(?P<name>[\w-]{1,64})(?::(?P<qualifier>[\w$-]{1,128}))?",
    re.ASCII,
)

_S3 = Callable[[str, Mapping[str, Any]], Awaitable[Mapping[str, Any]]]


def _object(principal: Principal, action: str, bucket: str, path: str) -> dict[str, str]:
    """Validate an S3 object's bucket and path, and return them as `Bucket` and `Key`.

    Raises AccessDenied unless the principal may perform the action on the object.
    """
    key = path.removeprefix("/")
    if not _BUCKET.fullmatch(bucket):
        raise BadUsage(f"{bucket[:80]!r} is not the name of a bucket")
    spellings = _spellings(key)
    if len(key.encode()) > _MAX_KEY_BYTES or "" in spellings:
        raise BadUsage(
            f"{path[:80]!r} is not a file path: it is too long, lacks a file name, or leaves the "
            "bucket by .."
        )
    for spelling in spellings:
        require(principal, action, f"arn:aws:s3:::{bucket}/{spelling}")
    return {"Bucket": bucket, "Key": key}


def _spellings(key: str) -> list[str]:
    """An S3 key, and its forms under path normalization. An empty one stands for no object.

    S3 takes a key literally, but an emulator must not reach another object than the policy allows.
    """
    parts = key.split("/")
    merged = [part for part in parts if part]
    return [key, "/".join(merged), _without_dots(parts), _without_dots(merged)]


def _without_dots(parts: Sequence[str]) -> str:
    kept: list[str] = []
    for part in parts:
        if part == "..":
            if not kept:
                return ""
            kept.pop()
        elif part != ".":
            kept.append(part)
    return "/".join(kept)


async def import_object(access: Access, backend: Backend, arguments: Sequence[str]) -> None:
    """Stream an S3 object to the backend, for an import by `aws_s3`.

    An object with `Content-Encoding: gzip` is decompressed, as on Aurora.
    """
    bucket, path, region, *keys = arguments
    principal = access.owner_of(*keys) if any(keys) else access.role(S3_IMPORT)
    named = _object(principal, "s3:GetObject", bucket, path)
    reading = access.context.emulator.stream("s3", access.region(region), "GetObject", named, _S3_S)
    async with reading as response:
        pieces: AsyncIterable[bytes] = response.content.iter_chunked(_READ_BYTES)
        is_compressed = response.headers.get("Content-Encoding", "").lower() == "gzip"
        async for data in decompressed(pieces) if is_compressed else pieces:
            await backend.send(frames.DATA, data)
    await backend.send_fields(frames.RESULT)


async def decompressed(pieces: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    """Decompress a stream of one or more gzip members.

    Raises CorruptData for an invalid or truncated stream; aiohttp would accept a truncated one.
    """
    member = zlib.decompressobj(_GZIP)
    async for piece in pieces:
        rest, is_full = piece, False
        while rest or (is_full and not member.eof):
            if member.eof:
                member = zlib.decompressobj(_GZIP)
            try:
                data = member.decompress(rest, _READ_BYTES)
            except zlib.error as error:
                raise CorruptData(f"the object is not valid gzip: {error}") from error
            rest = member.unused_data if member.eof else member.unconsumed_tail
            is_full = len(data) == _READ_BYTES
            yield data
    if not member.eof:
        raise CorruptData("the object is truncated: its gzip stream does not end")


async def export_object(access: Access, backend: Backend, arguments: Sequence[str]) -> None:
    """Upload the backend's data as an S3 object, which appears whole or not at all."""
    bucket, path, region, _, kms_key = arguments
    region = access.region(region)
    if not _KMS_KEY.fullmatch(kms_key):
        raise BadUsage(f"{kms_key[:80]!r} is not the id or ARN of a KMS key")
    named = _object(access.role(S3_EXPORT), "s3:PutObject", bucket, path)

    async def s3(operation: str, more: Mapping[str, Any]) -> Mapping[str, Any]:
        return await access.context.emulator.call("s3", region, operation, {**named, **more}, _S3_S)

    encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": kms_key} if kms_key else {}
    await backend.send_fields(frames.RESULT)
    part = bytearray()
    # Until its first rows a query may wait for a lock, whose holder may want to export too.
    is_whole = await _fill(part, backend, _READ_BYTES)
    async with nullcontext() if is_whole else access.exports:
        if is_whole or await _fill(part, backend):
            await s3("PutObject", {"Body": bytes(part), **encryption})
        else:
            upload = {"UploadId": (await s3("CreateMultipartUpload", encryption)).get("UploadId")}
            await _upload_parts(lambda name, more: s3(name, {**upload, **more}), backend, part)
    await backend.send_fields(frames.RESULT)


async def _upload_parts(upload: _S3, backend: Backend, part: bytearray) -> None:
    parts: list[dict[str, Any]] = []
    is_last = False
    try:
        while part:
            number = {"PartNumber": len(parts) + 1}
            stored = await upload("UploadPart", {**number, "Body": bytes(part)})
            parts.append({**number, "ETag": stored.get("ETag")})
            part.clear()
            is_last = is_last or await _fill(part, backend)
        completed = await upload("CompleteMultipartUpload", {"MultipartUpload": {"Parts": parts}})
        if "ETag" not in completed:  # S3 can report this call's failure with status 200
            raise EmulatorRefusal("S3 did not complete the upload")
    except BaseException:
        with suppress(BorealError, TimeoutError):
            await asyncio.wait_for(upload("AbortMultipartUpload", {}), _ABORT_S)
        raise


async def _fill(part: bytearray, backend: Backend, size: int = _PART_BYTES) -> bool:
    """Receive the data for one part of an upload. Return whether it is the last part."""
    while len(part) < size:
        kind, data = await backend.receive()
        if kind == frames.END:
            return True
        part += data
    return False


async def invoke(access: Access, backend: Backend, arguments: Sequence[str]) -> None:
    """Invoke a Lambda function and send its result to the backend. It is never retried."""
    function, payload, region, invocation_type, log_type, context, qualifier = arguments
    if not (found := _FUNCTION.fullmatch(function)):
        raise BadUsage(f"{function[:200]!r} is not the name or ARN of a function of this account")
    for part, argument in (("region", region), ("qualifier", qualifier)):
        if argument and found[part] not in {None, argument}:
            raise BadUsage(
                f"the {part} {argument[:80]!r} contradicts {function[:200]!r}; leave one out"
            )
    region, qualifier = access.region(found["region"] or region), qualifier or found["qualifier"]
    if invocation_type not in {"RequestResponse", "Event", "DryRun"}:
        raise BadUsage("invocation_type is RequestResponse, Event or DryRun")
    if log_type not in {"None", "Tail"}:
        raise BadUsage("log_type is None or Tail")
    name = f"{found['name']}:{qualifier}" if qualifier else found["name"]
    require(
        access.role(LAMBDA), "lambda:InvokeFunction", names.arn(region, "function", name, "lambda")
    )
    request = {
        "FunctionName": found["name"],
        "Qualifier": qualifier,
        "InvocationType": invocation_type,
        "LogType": log_type,
        "ClientContext": base64.b64encode(context.encode()).decode(),
        "Payload": payload.encode(),
    }
    given = {name: value for name, value in request.items() if value}
    result = await access.context.emulator.call("lambda", region, "Invoke", given, _LAMBDA_S)
    returned = result.get("Payload", "")
    if result.get("FunctionError") or "StatusCode" not in result:
        raise Failed(f"lambda invocation failed: {returned[:2000]}")
    log = result.get("LogResult", "") if log_type == "Tail" else ""
    fields = (str(result["StatusCode"]), _as_json(returned), result.get("ExecutedVersion", ""), log)
    await backend.send_fields(frames.RESULT, *fields)


def _as_json(text: str) -> str:
    """A Lambda function's result as JSON: other text is turned into a JSON string."""
    try:
        json.loads(text or "null", parse_constant=int)
    except ValueError, RecursionError:
        return json.dumps(text, ensure_ascii=False)
    return text


OPERATIONS: Final = {"import": import_object, "export": export_object, "invoke": invoke}
