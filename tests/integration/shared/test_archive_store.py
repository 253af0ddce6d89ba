"""Goal: a store's failures are typed and have no secret, and it uses the right credentials.

Method: real directories, and an HTTP server on loopback that records each request and answers as
the test says. tests/e2e/backups has the real S3 server.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import resource
import ssl
import stat
import traceback
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import certifi
import pytest

from boreal.archive.credentials import CredentialSource, credentials_for
from boreal.archive.store import Store
from boreal.errors import ArchiveDenied, ArchiveFull, ArchiveUnreachable, BadUsage, MissingObject
from boreal.local import aws
from boreal.security import certificates
from boreal.system.environment import AWS_SWITCHES


@pytest.fixture(autouse=True)
def environment(monkeypatch, tmp_path):
    """No credentials but those that a test sets, and no metadata service."""
    for name in list(os.environ):
        if name.startswith(
            ("AWS_", "AZURE_", "GOOGLE_", "BOREAL_ARCHIVE")
        ) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    (tmp_path / ".aws").mkdir()
    return lambda **variables: [monkeypatch.setenv(*each) for each in variables.items()]


@asynccontextmanager
async def recording_server(tls=None):
    """An HTTP server that answers `status` with the error `code`, or never for None."""
    state = SimpleNamespace(status=200, code="", requests=[])

    async def answer(reader, writer):
        try:
            state.requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
            if state.status is not None:
                body = f"<Error><Code>{state.code}</Code><Token>SECRET</Token></Error>"
                writer.write(
                    f"HTTP/1.1 {state.status} X\r\nConnection: close\r\nETag: 1\r\n"
                    f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
                )
            await reader.read()
        finally:
            writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0, ssl=tls) as listening:
        scheme = "https" if tls else "http"
        state.url = f"{scheme}://127.0.0.1:{listening.sockets[0].getsockname()[1]}"
        yield state


@pytest.fixture
async def server(environment):
    """The archive's endpoint."""
    async with recording_server() as state:
        environment(BOREAL_ARCHIVE_ENDPOINT=state.url)
        yield state


def own_key(environment, name="OWN"):
    environment(BOREAL_ARCHIVE_ACCESS_KEY_ID=name, BOREAL_ARCHIVE_SECRET_ACCESS_KEY="SECRET\n")


async def test_a_directory_has_private_files_and_nothing_left_after_deletion(tmp_path):
    root = tmp_path / "new" / "archive"
    store = Store(root.as_uri())
    assert [each async for each in store.list("volumes")] == []
    await store.put("volumes/v/wal/b", b"old")
    await store.put("volumes/v/wal/b", b"newer")
    assert await store.get("volumes/v/wal/b") == b"newer"
    assert [each[:2] async for each in store.list("volumes")] == [("volumes/v/wal/b", 5)]
    assert {stat.S_IMODE(path.stat().st_mode) for path in root.rglob("*")} == {0o600, 0o700}
    await store.delete(["volumes/v/wal/b", "volumes/v/wal/never"])
    assert list(root.rglob("*")) == [root / "volumes"]
    with pytest.raises(MissingObject, match="volumes/v/wal/b"):
        await store.get("volumes/v/wal/b")


@pytest.mark.parametrize(("total_gib", "reserve_gib"), [(8, 1), (100, 3)])
async def test_a_directory_leaves_a_reserve_that_only_records_may_use(
    tmp_path, monkeypatch, total_gib, reserve_gib
):
    disk = SimpleNamespace(total=total_gib << 30, free=(reserve_gib << 30) + 3)
    monkeypatch.setattr("shutil.disk_usage", lambda _: disk)
    store = Store(tmp_path.as_uri())
    await store.put("volumes/v/wal/a", b"fit")
    with pytest.raises(ArchiveFull, match=f"last {reserve_gib << 10} MiB"):
        await store.put("volumes/v/wal/b", b"more")
    await store.put("backups/a", b"a record")
    await store.delete(["volumes/v/wal/a"])
    assert [each async for each in store.list("volumes")] == []


@pytest.mark.parametrize("has_mount_point", [False, True])
async def test_an_unmounted_directory_is_not_made_again(tmp_path, has_mount_point):
    root, state_dir = tmp_path / "archive", tmp_path / "state"
    running = Store(root.as_uri(), state_dir=state_dir)
    await running.put("backups/a", b"")
    await running.delete(["backups/a"])
    await running.put("backups/b", b"")
    root.rename(tmp_path / "unmounted")
    if has_mount_point:
        root.mkdir()
    for store in (running, Store(root.as_uri(), state_dir=state_dir)):
        for call in (store.put("backups/b", b""), store.get("backups/b")):
            with pytest.raises(ArchiveUnreachable, match=f"mount.*mkdir -p {root}/backups"):
                await call
    assert root.exists() == has_mount_point
    (root / "backups").mkdir(parents=True)
    await running.put("backups/b", b"")
    await Store((tmp_path / "another").as_uri(), state_dir=state_dir).put("backups/b", b"")


async def test_a_write_without_room_keeps_the_old_object(tmp_path):
    store = Store(tmp_path.as_uri())
    await store.put("backups/a", b"old")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2**22, limits[1]))
    try:
        with pytest.raises(ArchiveFull, match="backups/a"):
            await store.put("backups/a", bytes(2**22 + 1))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert [each[:2] async for each in store.list("backups")] == [("backups/a", 3)]
    with pytest.raises(ArchiveDenied, match="must be a directory"):
        await Store((tmp_path / "backups" / "a").as_uri()).put("backups/a", b"")


@pytest.mark.parametrize(
    ("status", "code", "kind", "text"),
    [
        (403, "SignatureDoesNotMatch", ArchiveDenied, "refuses the credentials"),
        (400, "ExpiredToken", ArchiveDenied, "ExpiredToken"),
        (404, "NoSuchBucket", ArchiveDenied, "no such bucket"),
        (301, "PermanentRedirect", ArchiveDenied, "another region"),
        (403, "QuotaExceeded", ArchiveFull, "is full"),
        (400, "Whatever", ArchiveUnreachable, "400 Whatever"),
        (None, "", ArchiveUnreachable, "too slow"),
    ],
)
async def test_a_buckets_failure_is_typed_and_has_no_secret(
    server, environment, status, code, kind, text
):
    own_key(environment)
    server.status, server.code = status, code
    with pytest.raises(kind, match=text) as failure:
        await Store("s3://bucket", request_s=60 if status else 0.1).put("backups/a", b"")
    assert "SECRET" not in "".join(traceback.format_exception(failure.value)).replace(
        "_SECRET_", ""
    )


async def test_the_variables_of_boreals_own_api_are_not_used(server, environment, tmp_path):
    environment(
        AWS_ENDPOINT_URL=f"{server.url}/api",
        AWS_ACCESS_KEY_ID="API",
        AWS_SECRET_ACCESS_KEY="SECRET",
        AWS_SESSION_TOKEN="API",
        AWS_REGION="api-region",
    )
    store = Store("s3://bucket/prefix")
    with pytest.raises(ArchiveDenied, match="ignored while AWS_ENDPOINT_URL is set"):
        await store.put("a", b"")
    (tmp_path / ".aws" / "credentials").write_text(
        "[default]\naws_access_key_id=FILE\naws_secret_access_key=SECRET\n"
    )
    await store.put("a", b"")
    (request,) = server.requests
    assert request.startswith("PUT /bucket/prefix/a ")
    assert "Credential=FILE/" in request
    assert "api" not in request.lower()
    environment(AWS_ENDPOINT_URL=server.url)
    assert credentials_for(store.url)["access_key_id"] == "API"


WORK = "[profile work]\naws_access_key_id=WORK\naws_secret_access_key=SECRET\nregion=us-east-2\n"
SERVICES = "services=own\n[services own]\ns3 =\n  endpoint_url = https://section.test\n"
AFTER_AWS_ENV = {
    **aws.environment("http://127.0.0.1:1", "API", "API"),
    **AWS_SWITCHES,
    "AWS_PROFILE_FOR_BOREAL_ARCHIVE": "work",
}


@pytest.mark.parametrize("shell", [{"AWS_PROFILE": "work"}, AFTER_AWS_ENV])
@pytest.mark.parametrize(
    ("settings", "variables", "endpoint"),
    [
        ("", {}, "https://s3.us-east-2.amazonaws.com"),
        ("", {"BOREAL_ARCHIVE_REGION": "cn-north-1"}, "https://s3.cn-north-1.amazonaws.com.cn"),
        ("use_fips_endpoint=true", {}, "https://s3-fips.us-east-2.amazonaws.com"),
        ("endpoint_url=https://profile.test", {}, "https://profile.test"),
        (SERVICES, {}, "https://section.test"),
        (SERVICES, {"AWS_ENDPOINT_URL_S3": "https://variable.test"}, "https://variable.test"),
        (SERVICES, {"BOREAL_ARCHIVE_ENDPOINT": "https://own.test"}, "https://own.test"),
    ],
)
def test_the_address_of_s3_is_that_of_boto3(
    environment, tmp_path, shell, settings, variables, endpoint
):
    """No request is made."""
    (tmp_path / ".aws" / "config").write_text(WORK + settings)
    environment(**shell, **variables)
    found = credentials_for("s3://bucket")
    assert (found["endpoint"], found["access_key_id"]) == (endpoint, "WORK")


async def test_a_store_is_verified_with_the_ca_bundle(environment, tmp_path):
    for name in ("company", "other"):
        certificates.issue(tmp_path / name, ["s3"])
    own_key(environment)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "company/s3/server.crt", tmp_path / "company/s3/server.key")
    async with recording_server(tls) as server:
        environment(BOREAL_ARCHIVE_ENDPOINT=server.url)
        for bundle, kind, text in [
            ("missing", ArchiveDenied, "cannot read .*AWS_CA_BUNDLE"),
            ("company/s3/server.key", ArchiveDenied, "has no certificate"),
            ("other/ca.crt", ArchiveUnreachable, "not trusted"),
        ]:
            environment(AWS_CA_BUNDLE=str(tmp_path / bundle))
            with pytest.raises(kind, match=text):
                await Store("s3://bucket").put("a", b"")
        assert server.requests == []
        both = certifi.contents() + (tmp_path / "company/ca.crt").read_text()
        (tmp_path / "bundle").write_text(f"# Société\n{both}")
        environment(AWS_CA_BUNDLE=str(tmp_path / "bundle"))
        given = credentials_for("s3://bucket")
        (tmp_path / "bundle").unlink()  # as for a replicator on another machine
        await Store("s3://bucket", given).put("a", b"")
        assert server.requests[0].startswith("PUT /bucket/a ")


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_only_a_remote_store_is_reached_through_the_proxy(server, environment, host):
    own_key(environment)
    async with recording_server() as proxy:
        environment(http_proxy=proxy.url, HTTPS_PROXY=proxy.url)
        environment(BOREAL_ARCHIVE_ENDPOINT=server.url.replace("127.0.0.1", host))
        await Store("s3://bucket").put("local", b"")
        remote = server.url.replace("127.0.0.1", "0.0.0.0")
        environment(BOREAL_ARCHIVE_ENDPOINT=remote)
        await Store("s3://bucket").put("remote", b"")
    assert [each.split()[1] for each in server.requests] == ["/bucket/local"]
    assert [each.split()[1] for each in proxy.requests] == [f"{remote}/bucket/remote"]


async def test_a_refused_key_is_looked_up_again(server, environment):
    own_key(environment, "OLD")
    store, server.status = Store("s3://bucket"), 403
    with pytest.raises(ArchiveDenied):
        await store.put("a", b"")
    own_key(environment, "NEW")
    server.status = 200
    await store.put("a", b"")
    assert "Credential=NEW/" in server.requests[-1]


def test_expiring_credentials_are_renewed(tmp_path):
    issued = tmp_path / "issued.json"
    (tmp_path / ".aws" / "config").write_text(f"[default]\ncredential_process=cat {issued}\n")
    source = CredentialSource("s3")
    expiry = (datetime.now(UTC) + timedelta(minutes=9)).isoformat()
    for key in ("FIRST", "SECOND"):
        fields = {"AccessKeyId": key, "SecretAccessKey": "SECRET", "Expiration": expiry}
        issued.write_text(json.dumps({"Version": 1, **fields}))
        assert source.current()["access_key_id"] == key


async def test_azure_signs_with_the_account_key(server, environment):
    environment(
        AZURE_STORAGE_ACCOUNT_NAME="account",
        AZURE_STORAGE_ACCOUNT_KEY=base64.b64encode(b"SECRET").decode(),
    )
    await Store("az://container/prefix").put("a", b"")
    assert server.requests[0].startswith("PUT /container/prefix/a ")
    assert "SharedKey account:" in server.requests[0]


async def test_google_uses_the_service_accounts_file(server, environment, tmp_path):
    account = dict.fromkeys(("private_key", "private_key_id", "client_email"), "")
    (tmp_path / "key.json").write_text(
        json.dumps({**account, "type": "service_account", "disable_oauth": True})
    )
    environment(GOOGLE_APPLICATION_CREDENTIALS=str(tmp_path / "key.json"))
    await Store("gs://bucket/prefix").put("a", b"")
    assert server.requests[0].startswith("PUT /bucket/prefix%2Fa ")


async def test_bad_options_are_refused_before_any_request(server):
    key = {"access_key_id": "OWN", "secret_access_key": "SECRET"}
    key |= {"endpoint": server.url, "region": "us-east-1"}
    for options, kind in [
        (key | {"proxy": "SECRET"}, BadUsage),
        (key | {"endpoint": server.url.replace("//", "//user:SECRET@")}, BadUsage),
        (key | {"access_key_id": "SECRET\0"}, ArchiveDenied),
        ({"endpoint": server.url, "secret_access_key": "SECRET"}, ArchiveDenied),
    ]:
        with pytest.raises(kind) as refusal:
            await Store("s3://bucket", options).put("a", b"")
        assert "SECRET" not in str(refusal.value).replace("_SECRET_", "")
    assert server.requests == []


async def client_of(scheme, **options):
    """obstore's client. Making one sends no request."""
    return await Store(f"{scheme}://bucket", options)._backend._connected()


@pytest.mark.parametrize(
    ("scheme", "options"),
    [
        ("az", {}),
        ("az", {"account_name": "a", "account_key": ""}),
        ("az", {"account_name": "a", "client_secret": "without its client"}),
        ("az", {"account_name": "a", "sas_key": "sig=1", "federated_token_file": "token"}),
        ("az", {"account_name": "localhost/", "sas_key": "sig=1"}),
        ("gs", {}),
        ("gs", {"application_credentials": "key.json"}),
    ],
)
async def test_a_clients_endpoint_needs_the_clients_secret(server, scheme, options):
    with pytest.raises(BadUsage):
        await client_of(scheme, endpoint=server.url, **options)


async def test_the_environment_does_not_replace_a_clients_secret(server, environment):
    environment(AZURE_STORAGE_ACCOUNT_KEY="not base64: an error if used", GOOGLE_BEARER_TOKEN="own")
    client = await client_of("az", endpoint=server.url, account_name="a", sas_key="sig=1")
    assert client.credential_provider()["sas_token"] == "sig=1"
    with pytest.raises(BadUsage, match="GOOGLE_BEARER_TOKEN"):
        await client_of("gs", endpoint=server.url, service_account_key="{}")
    assert server.requests == []
