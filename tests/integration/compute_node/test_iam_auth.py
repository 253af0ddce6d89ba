"""Members of rds_iam log in with a valid token or not at all.

The agent's side is tested through its socket, PostgreSQL's side with an instance's pg_hba.conf.
tests/e2e/postgres/test_iam.py has both together.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from boreal.errors import BadUsage, InvalidToken
from boreal.security.access_keys import AccessKeys
from boreal.system.accounts import Account
from boreal.system.credential_faults import CredentialEvent, CredentialFaults
from boreal.types import InstanceName
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.server.configuration import write_access
from compute_node.iam_auth import YES, TokenServer, checker
from compute_node.login_service import LoginService
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.waiting import TIMEOUT_S
from tests.unit.shared.test_iam_token import ADDRESS, KEY, ROLE, SECRET, made


def config_of(home: Path, *, keys: Path | None = None) -> ComputeConfig:
    return ComputeConfig(
        name=InstanceName("db-1"),
        data_dir=home,
        engine_dir=home / "engine",
        host="",
        control="",
        port=0,
        postgres_port=5432,
        master_password="secret",
        access_keys=keys,
        known_as=(ADDRESS,),
    )


# --- the agent's part -----------------------------------------------------------------------------


@pytest.fixture
def keys(tmp_path: Path) -> Path:
    path = tmp_path / "keys.json"
    path.write_text(json.dumps({KEY: SECRET}))
    return path


@pytest.fixture
async def place(tmp_path: Path, keys: Path) -> AsyncIterator[Path]:
    path = tmp_path / "logins"
    config = config_of(tmp_path, keys=keys)
    check = checker(
        config, LoginService(config).check, lambda: ClusterView(iam_authentication=True)
    )
    logins = await TokenServer.start(check, socket=path, account=Account.current())
    yield path
    logins.close()


async def answer(place: Path, *parts: bytes) -> bytes:
    """What is answered to a question that comes in these parts."""
    reader, writer = await asyncio.open_unix_connection(place)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            for part in parts:
                writer.write(part)
                await writer.drain()
            return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()


async def test_a_good_token_is_told_from_others(place: Path) -> None:
    token = made().encode()
    role = ROLE.encode()
    assert await answer(place, role + b"\0" + token + b"\0") == YES
    assert await answer(place, role, b"\0", token[:100], token[100:], b"\0") == YES
    assert b"it is for the role 'jane'" in await answer(place, b"john\0" + token + b"\0")
    assert b"no token" in await answer(place, role + b"\0\0")
    assert b"UTF-8" in await answer(place, b"\xff\0" + token + b"\0")


async def test_without_known_as_only_the_clusters_endpoints_hold(
    tmp_path: Path, keys: Path
) -> None:
    config = replace(config_of(tmp_path, keys=keys), known_as=())
    endpoints: list[str] = []
    view = ClusterView(host_names=endpoints, iam_authentication=True)
    check = checker(config, LoginService(config).check, lambda: view)
    for other in ([], ["shop-writer.boreal.svc:5432"]):
        endpoints += other
        with pytest.raises(InvalidToken, match="is not known"):
            await check(made(), ROLE)
    endpoints.append(ADDRESS)
    await check(made(), ROLE)


async def test_a_token_needs_iam_authentication_unless_refusals_are_only_logged(
    tmp_path: Path, keys: Path
) -> None:
    config = config_of(tmp_path, keys=keys)
    ask = LoginService(config).check
    with pytest.raises(InvalidToken, match="--enable-iam-database-authentication"):
        await checker(config, ask, ClusterView)(made(), ROLE)
    await checker(config, ask, lambda: ClusterView(like_aurora=False))(made(), ROLE)

    views = [ClusterView()]
    login = asyncio.ensure_future(checker(config, ask, lambda: views[-1])(made(), ROLE))
    await asyncio.sleep(0)  # it has found the option off, and waits for the next heartbeat
    views.append(ClusterView(iam_authentication=True))
    await login


async def test_a_rehearsal_expires_only_earlier_tokens_and_only_meanwhile(
    tmp_path: Path, keys: Path
) -> None:
    faults, earlier = CredentialFaults(tmp_path / "faults"), made()
    config = replace(config_of(tmp_path, keys=keys), credential_faults=faults.directory)
    check = checker(
        config, LoginService(config).check, lambda: ClusterView(iam_authentication=True)
    )
    await check(earlier, ROLE)
    assert not faults.directory.exists()
    with faults.expiring_tokens():
        with pytest.raises(InvalidToken, match="a rehearsal has expired"):
            await check(earlier, ROLE)
        assert list(faults.events(0)) == [CredentialEvent.TOKEN_EXPIRED]
        await check(made(), ROLE)
        assert CredentialEvent.TOKEN_ACCEPTED in faults.events(0)
    await check(earlier, ROLE)


async def test_malformed_requests_are_refused(place: Path) -> None:
    token = made().encode()
    assert await answer(place, b"x" * 10_000) == b""
    assert await answer(place, ROLE.encode() + b"\0" + token + b"\0more\0") != YES


async def test_only_its_account_may_ask(place: Path) -> None:
    assert (await asyncio.to_thread(place.stat)).st_mode & 0o777 == 0o600


def test_keys_are_read_again_when_they_changed(keys: Path) -> None:
    known = AccessKeys(keys)
    assert known.secret_of(KEY) == SECRET
    assert known.secret_of("other") is None
    keys.write_text(json.dumps({"other": "its"}))
    assert known.secret_of(KEY) is None
    assert known.secret_of("other") == "its"


@pytest.mark.parametrize("content", ["", "[]", "{", '{"a": 1}', '{"a": ""}', '{"a": null}', None])
def test_of_a_bad_file_no_key_is_known(keys: Path, content: str | None) -> None:
    known = AccessKeys(keys)
    assert known.secret_of(KEY) == SECRET
    keys.unlink()
    if content is not None:
        keys.write_text(content)
    with pytest.raises(BadUsage, match="cannot be read"):
        known.secret_of(KEY)


async def test_without_keys_the_reason_is_told(tmp_path: Path) -> None:
    config = config_of(tmp_path)
    with pytest.raises(InvalidToken, match="--access-keys"):
        await checker(config, LoginService(config).check, ClusterView)(made(), ROLE)


# --- PostgreSQL's part ----------------------------------------------------------------------------


@pytest.fixture(scope="module")
def postgres(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PreparedPostgres]:
    """Lets clients in as an instance does."""
    with prepared_postgres() as server, server.connect() as admin:
        for role in ("member", "ordinary", "boss superuser"):
            admin.execute(f"create role {role} login password 'secret'".encode())
        admin.execute("grant rds_iam to member, boss")
        admin.execute("alter role boreal password 'secret'")
        config = config_of(tmp_path_factory.mktemp("instance"))
        config.pgdata.mkdir()
        write_access(config, server.engine, clients=True)
        rules = (config.pgdata / "pg_hba.conf").read_text()
        (server.data / "pg_hba.conf").write_text(rules)
        admin.execute("select pg_reload_conf()")
        yield server


@pytest.mark.parametrize("password", ["secret", ""])
@pytest.mark.parametrize("role", ["member", "boss"])
def test_members_are_refused_where_no_token_can_be_checked(
    postgres: PreparedPostgres, role: str, password: str
) -> None:
    why = "over TLS only" if role == "member" else "authentication failed"
    with pytest.raises(psycopg.OperationalError, match=why):
        postgres.connect(user=role, password=password)


def test_boreal_keeps_its_password_when_another_master_user_has_tokens(
    postgres: PreparedPostgres,
) -> None:
    with postgres.connect(user="boreal", password="secret") as session:
        session.execute("set createrole_self_grant = 'set, inherit'")
        session.execute("create role owner login password 'secret'; create role team")
        session.execute("grant rds_superuser, rds_iam to owner")
        postgres.connect(user="boreal", password="secret").close()
        session.execute("grant rds_iam to team")
        for role in ("owner", "boreal"):
            with pytest.raises(psycopg.OperationalError, match="over TLS only"):
                postgres.connect(user=role, password="secret")


def test_others_are_not(postgres: PreparedPostgres) -> None:
    with postgres.connect(user="ordinary", password="secret") as session:
        assert session.execute("select current_user").fetchone() == ("ordinary",)
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        postgres.connect(user="ordinary", password="wrong")
