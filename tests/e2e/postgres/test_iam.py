"""Goal: members of rds_iam log in with a token of AWS's client, over TLS, and by nothing else; all
others with their passwords, as ever.

Method: one cluster whose fleet has a file of access keys; libpq's sessions at the endpoint,
which hands them over or relays them, and at the instance. What is checked of a token:
tests/unit/shared/test_iam_token.py.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from botocore import auth
from psycopg import sql

from boreal.local.aws import keys_file
from tests.e2e.local import LocalCluster
from tests.e2e.postgres.dynamic_settings import turned_off
from tests.e2e.roles import await_answer, await_replay
from tests.support.iam_authentication import enable_iam_authentication
from tests.support.waiting import until
from tests.unit.shared.test_iam_token import KEY, SECRET, made

READERS = 1

HOST = "localhost"
OTHER_CLUSTER = "other.cluster-boreal.us-west-2.rds.amazonaws.com"
PASSWORD = "an ordinary one"
REFUSED = "PAM authentication failed"


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster: LocalCluster) -> Iterator[LocalCluster]:
    enable_iam_authentication(cluster.config)
    keys_file(cluster.directory).parent.mkdir(exist_ok=True)
    write_keys(cluster, {KEY: SECRET})
    with cluster.connect() as session:
        for role in ("jane", "john", "in_between"):
            make(session, role)
        session.execute("grant rds_iam to jane, in_between")
        session.execute("grant in_between to john")
        make(session, "ordinary")
    with turned_off(cluster, "rds.force_ssl"):  # it would refuse plain logins before IAM does
        yield cluster
    cluster.query("drop role jane, john, in_between, ordinary")


def make(session: psycopg.Connection[Any], role: str) -> None:
    command = sql.SQL("create role {} login password {}")
    session.execute(command.format(sql.Identifier(role), sql.Literal(PASSWORD)))


def write_keys(cluster: LocalCluster, keys: dict[str, str]) -> None:
    keys_file(cluster.directory).write_text(json.dumps(keys))


def token(cluster: LocalCluster, role: str, **other: Any) -> str:
    return made(**{"host": HOST, "port": cluster.port, "role": role, **other})


def who(
    cluster: LocalCluster, role: str, password: str, dsn: str | None = None, **options: Any
) -> Any:
    """Who a session is that logs in so."""
    told = {"sslmode": "require", **options}
    with cluster.connect(dsn, user=role, password=password, **told) as session:
        row = session.execute("select session_user::text, current_user::text, system_user")
        return row.fetchone()


def said(cluster: LocalCluster) -> str:
    return (cluster.directory / "logs" / f"{cluster.writer_name()}.log").read_text()


# --- with a token ---------------------------------------------------------------------------------


@pytest.mark.parametrize("role", ["jane", "john"])
def test_members_log_in_with_a_token_and_are_themselves(cluster: LocalCluster, role: str) -> None:
    brought = token(cluster, role)
    assert who(cluster, role, brought) == (role, role, f"pam:{role}")
    writer = cluster.writer_name()
    at_instance = token(cluster, role, port=cluster.config.instance(writer).postgres_port)
    assert who(cluster, role, at_instance, cluster.dsn_of(writer)) == (role, role, f"pam:{role}")
    assert brought not in said(cluster)


@pytest.mark.parametrize("role", ["jane", "john"])
def test_their_passwords_do_not_do(cluster: LocalCluster, role: str) -> None:
    for _ in range(2):
        with pytest.raises(psycopg.OperationalError, match=REFUSED):
            who(cluster, role, PASSWORD)
        cluster.query(f"alter role {role} password '{PASSWORD}'")


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"role": "john"}, "it is for the role 'john'"),
        ({"port": 1}, f"it is for {HOST}:1, by which"),
        ({"host": OTHER_CLUSTER}, f"it is for {OTHER_CLUSTER}:"),
        ({"key": "AKIANOBODYS"}, "there is no access key 'AKIANOBODYS'"),
        ({"secret": "guessed"}, "it is not signed with the secret"),
        ({"session_token": "x" * 5000}, "it is too long"),
    ],
)
def test_another_token_does_not_do_and_the_log_says_why(
    cluster: LocalCluster, wrong: dict[str, Any], why: str
) -> None:
    brought = made(**{"host": HOST, "port": cluster.port, "role": "jane", **wrong})
    with pytest.raises(psycopg.OperationalError, match=REFUSED) as refused:
        who(cluster, "jane", brought)
    assert why not in str(refused.value)
    until(lambda: why in said(cluster), "the reason in the log")
    assert brought not in said(cluster)


def test_an_expired_token_does_not_do(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = datetime.now(UTC) - timedelta(minutes=16)
    monkeypatch.setattr(auth, "get_current_datetime", lambda: before)
    brought = token(cluster, "jane")
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        who(cluster, "jane", brought)
    until(lambda: "it has expired" in said(cluster), "the reason in the log")


def test_without_tls_no_token_is_asked_for(cluster: LocalCluster) -> None:
    for password in (PASSWORD, token(cluster, "jane"), ""):
        with pytest.raises(psycopg.OperationalError, match="over TLS only"):
            who(cluster, "jane", password, sslmode="disable")


def test_other_keys_are_minded_at_once(cluster: LocalCluster) -> None:
    brought = token(cluster, "jane", key="AKIALATER", secret="later")
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        who(cluster, "jane", brought)
    write_keys(cluster, {KEY: SECRET, "AKIALATER": "later"})
    assert who(cluster, "jane", brought)[0] == "jane"
    write_keys(cluster, {KEY: SECRET})
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        who(cluster, "jane", brought)


def test_connections_for_replication_need_one_too(cluster: LocalCluster) -> None:
    cluster.query("grant rds_replication to jane")
    options = {"replication": "database", "sslmode": "require", "user": "jane"}
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        cluster.connect(**options, password=PASSWORD)
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        cluster.connect(**options, password=token(cluster, "jane"))
    cluster.boreal("settings", "rds.iam_auth_for_replication=1")
    until(lambda: cluster.query("show rds.iam_auth_for_replication") == [("on",)], "the setting")
    with cluster.connect(**options, password=token(cluster, "jane")) as session:
        assert session.pgconn.exec_(b"IDENTIFY_SYSTEM").ntuples == 1


# --- with a password ------------------------------------------------------------------------------


@pytest.mark.parametrize("sslmode", ["require", "disable"])
def test_others_log_in_with_their_passwords(cluster: LocalCluster, sslmode: str) -> None:
    entered = who(cluster, "ordinary", PASSWORD, sslmode=sslmode)
    assert entered == ("ordinary", "ordinary", "md5:ordinary")
    for role, wrong in (("ordinary", token(cluster, "ordinary")), ("nobody", PASSWORD)):
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            who(cluster, role, wrong, sslmode=sslmode)


def test_so_does_who_made_the_members(cluster: LocalCluster) -> None:
    """He administers them, which PostgreSQL calls a membership."""
    with cluster.connect() as session:
        asked = "select pg_has_role('rds_iam', 'member'), system_user"
        assert session.execute(asked).fetchone() == (True, "scram-sha-256:boreal")
        owner = "select pg_has_role('pg_database_owner', 'member')"
        assert session.execute(owner).fetchone() == (True,)
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        cluster.connect(password="wrong")


def test_who_is_no_member_any_more_has_his_password_again(cluster: LocalCluster) -> None:
    cluster.query("create role leaver login password 'his'")
    cluster.query("grant rds_iam to leaver")
    assert who(cluster, "leaver", token(cluster, "leaver"))[0] == "leaver"
    cluster.query("revoke rds_iam from leaver")
    assert who(cluster, "leaver", "his")[0] == "leaver"
    cluster.query("drop role leaver")


# --- other instances ------------------------------------------------------------------------------


def test_readers_take_them_too(cluster: LocalCluster) -> None:
    (name,) = cluster.reader_names()
    await_replay(cluster)
    reader = cluster.dsn_of(name)
    brought = token(cluster, "jane", port=cluster.config.instance(name).postgres_port)
    assert who(cluster, "jane", brought, reader) == ("jane", "jane", "pam:jane")
    with pytest.raises(psycopg.OperationalError, match=REFUSED):
        who(cluster, "jane", PASSWORD, reader)


@pytest.mark.long
def test_tokens_pass_a_relay(cluster: LocalCluster) -> None:
    """The client's TLS ends in PostgreSQL there as well."""
    (name,), dsn = cluster.reader_names(), cluster.reader_dsn
    cluster.restart_with(name, "--no-handover")
    await_replay(cluster, name)
    await_answer(cluster, "select aurora_db_instance_identifier()", [(name,)], dsn)
    brought = token(cluster, "jane", port=cluster.config.reader_port)
    assert who(cluster, "jane", brought, dsn)[0] == "jane"
    with pytest.raises(psycopg.OperationalError, match="over TLS only"):
        who(cluster, "jane", brought, dsn, sslmode="disable")
    cluster.boreal("restart", name)  # without the option
