"""Goal: RDS Proxy shares connections between PostgreSQL's clients, and none of them can tell.

Method: real drivers and raw messages through a proxy with very few connections, and directly.
"""

from __future__ import annotations

import json
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import asyncpg
import psutil
import psycopg
import pytest
from botocore.exceptions import ClientError
from psycopg import errors

from boreal.local.ports import free_ports, is_free
from boreal.local.processes import LocalProcesses
from tests.e2e.postgres import raw_client as raw
from tests.e2e.postgres.dynamic_settings import turned_off
from tests.e2e.postgres.raw_client import RawClient
from tests.support import npm
from tests.support.aws_account import Account
from tests.support.proxies import allowing, running_proxy
from tests.support.proxy_lab import run_lab_through
from tests.support.waiting import TIMEOUT_S, until

READERS = 1
PASSWORDS = {"alice": "pässword-a", "bob": "password-b"}


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster):
    """Raw clients have no TLS, and then the proxy's connections have none either."""
    with turned_off(cluster, "rds.force_ssl"):
        yield cluster


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def shared_proxy(cluster, account):
    for user, password in PASSWORDS.items():
        cluster.query(f"create role {user} login password '{password}'")
    cluster.query("create table items (n int, label text); grant all on items to alice")
    logins = {**PASSWORDS, "boreal": cluster.config.fleet.master_password}
    with running_proxy(account, "POSTGRESQL", logins) as proxy:
        yield proxy
    cluster.query("drop table if exists items, serials, shapes, widened; drop role alice, bob")


@pytest.fixture
def proxy(cluster, shared_proxy):
    shared_proxy.reset()
    cluster.query("truncate items")
    return shared_proxy


@pytest.fixture(scope="module")
def allowed(cluster):
    """The pool's size at one percent."""
    return max(1, int(cluster.query("show max_connections")[0][0]) // 100)


@pytest.fixture
def one_connection(proxy, allowed):
    """Pinned clients hold all others."""
    with ExitStack() as stack:
        for _ in range(allowed - 1):
            stack.enter_context(connect(proxy, sslmode="disable")).execute("listen nothing")
        yield


def dsn(proxy, user="alice"):
    return f"postgresql://{user}:{PASSWORDS.get(user, '')}@{proxy.host}/postgres"


def direct_dsn(cluster):
    return f"postgresql://alice:{PASSWORDS['alice']}@127.0.0.1:{cluster.port}/postgres"


def connect(proxy, user="alice", **options):
    return psycopg.connect(dsn(proxy, user), autocommit=True, **options)


def one(connection, sql, *values, **options):
    return connection.execute(sql, values or None, **options).fetchone()[0]


def test_clients_share_connections_but_users_do_not(proxy, allowed):
    with ExitStack() as stack, ThreadPoolExecutor(24) as threads:
        names = [(user, f"it's \\ {n}") for n in range(12) for user in PASSWORDS]
        clients = [stack.enter_context(connect(proxy, u, application_name=a)) for u, a in names]

        def work(client):
            asked = "select session_user::text, current_setting('application_name')"
            return {client.execute(asked).fetchone() for _ in range(20)}

        assert list(threads.map(work, clients)) == [{each} for each in names]
        assert len({one(each, "select pg_backend_pid()") for each in clients[::2]}) <= allowed


def test_a_pinned_client_keeps_its_state_and_others_time_out(proxy, one_connection):
    proxy.set_pool(ConnectionBorrowTimeout=0)
    with connect(proxy) as other:
        with connect(proxy) as pinned:
            pinned.execute("/* ; */ set work_mem = '77MB'")
            for prepare in (False, True):
                with pytest.raises(psycopg.OperationalError, match="Timed-out waiting to acquire"):
                    other.execute("select 1", prepare=prepare)
            assert one(pinned, "show work_mem") == "77MB"
            proxy.set_pool(ConnectionBorrowTimeout=120)
        assert one(other, "show work_mem") != "77MB"
    assert "[proxyEndpoint=default] [clientConnection=" in proxy.await_log("The client ran SET")


def test_a_client_that_leaves_within_a_transaction_commits_nothing(proxy, one_connection):
    with closing(connect(proxy)) as leaving:
        leaving.execute("begin; insert into items values (1)")
    with connect(proxy) as client:
        assert one(client, "select count(*) from items") == 0


def test_no_client_reads_the_sequence_value_of_another(cluster, proxy, one_connection):
    cluster.query("create table serials (n serial); grant all on serials, serials_n_seq to alice")
    with connect(proxy) as first, connect(proxy) as second:
        for client in (first, second):
            client.execute("insert into serials default values")
        with pytest.raises(errors.ObjectNotInPrerequisiteState):
            first.execute("begin; select lastval()")


def _psycopg_results(address):
    with psycopg.connect(address) as client, psycopg.connect(address, autocommit=True) as other:
        with client.cursor().copy("copy items from stdin") as copy:
            for n in range(20_000):
                copy.write_row((n, "ü" * (n % 50)))
        client.commit()
        found = [one(other, "select count(*) from items where n > %s", n) for n in range(8)]
        with other.pipeline():
            cursors = [other.execute("select %s::int + 1", [n], prepare=True) for n in range(300)]
        found += [each.fetchone()[0] for each in cursors]
        with other.cursor().copy("copy (select * from items order by n) to stdout") as copy:
            found.append(b"".join(copy))
        found.append(one(other, "select md5(%s) || repeat('x', 3000000)", "y" * 3_000_000))
        other.execute("truncate items")
    return found


async def _asyncpg_results(address):
    client, other = await asyncpg.connect(address), await asyncpg.connect(address)
    try:
        await client.copy_records_to_table("items", records=[(n, str(n)) for n in range(5000)])
        await other.executemany("insert into items values ($1)", [(n,) for n in range(100)])
        found = []
        for n in range(5):
            found.append(await client.fetchval("select count(*) from items where n = $1", n))
            found.append(await other.fetchval("select max(label) || $1 from items", str(n)))
        async with client.transaction():
            found += [each["n"] async for each in client.cursor("select n from items order by n")]
        with pytest.raises(TimeoutError):
            await other.execute("select pg_sleep(1000)", timeout=0.1)
        found.append(await other.execute("truncate items"))
        return found
    finally:
        await client.close()
        await other.close()


async def test_drivers_get_the_same_results_as_directly(cluster, proxy, one_connection):
    assert _psycopg_results(dsn(proxy)) == _psycopg_results(direct_dsn(cluster))
    assert await _asyncpg_results(dsn(proxy)) == await _asyncpg_results(direct_dsn(cluster))


@pytest.mark.long
def test_node_postgres_gets_the_same_results_as_directly(cluster, proxy, one_connection, tmp_path):
    directory = npm.installed(Path(__file__).with_name("javascript"), tmp_path)
    proxied, direct = (
        json.loads(npm.run(["node", "pg.mjs"], directory, {"DSN": each}))
        for each in (dsn(proxy), direct_dsn(cluster))
    )
    assert proxied == direct
    assert proxied[-1] == "57014"


async def test_a_statement_whose_result_type_has_changed_is_prepared_again(
    cluster, proxy, one_connection
):
    cluster.query("create table shapes as select 1819043144 as v; grant all on shapes to alice")
    client, other = await asyncpg.connect(dsn(proxy)), await asyncpg.connect(dsn(proxy))
    assert await client.fetchval("select v from shapes") == 1819043144
    cluster.query("alter table shapes alter v type text using 'four'")
    await other.execute("discard all")  # pins, so that the first client gets a new connection
    await other.close()
    assert await client.fetchval("select v from shapes") == "four"
    await client.close()


def _random_batch(rng, who, *, may_pin):
    """Messages that end with one ReadyForQuery. All clients use the same few names."""
    name = rng.choice([b"a", b"b", b"c"])
    sql = rng.choice(
        [b"select %d" % (who * 10 + rng.randrange(2))] * 4 + [b"select 7", b"nonsense"]
    )
    if rng.random() < 0.15:
        pinning = [
            b"deallocate " + name,
            b"execute " + name,
            b"prepare %b as select 9" % name,
            b"explain (costs off, verbose) execute " + name,
            b"discard all",
        ]
        simple = [sql, b"begin", b"rollback", *([*pinning, b"deallocate all"] if may_pin else [])]
        return raw.query(rng.choice(simple))
    steps = []
    for _ in range(rng.randrange(5)):
        name = rng.choice([b"a", b"b", b"c"])
        run = raw.bind(name) + raw.EXECUTE
        unnamed = raw.parse(b"", rng.choice([sql, b"select 1/0"])) + raw.bind(b"") + raw.EXECUTE
        choices = [raw.parse(name, sql), run, run, raw.describe(name), raw.close(name), unnamed]
        steps.append(rng.choice(choices))
    return b"".join(steps) + raw.SYNC


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 30))]
)
def test_random_pipelines_get_the_same_responses_as_directly(cluster, proxy, one_connection, seed):
    rng = random.Random(seed)
    with ExitStack() as stack:
        pairs = [
            [
                stack.enter_context(closing(RawClient(each)))
                for each in (dsn(proxy), direct_dsn(cluster))
            ]
            for _ in range(3)
        ]
        for turn in range(500):
            is_last = turn >= 400  # a pinned client keeps the only connection
            who = 0 if is_last else rng.randrange(3)
            batches = [_random_batch(rng, who, may_pin=is_last) for _ in range(rng.randrange(1, 5))]
            data, answers = b"".join([*batches, raw.query(b"rollback")]), []
            for client in pairs[who]:
                cut = rng.randrange(len(data))
                client.socket.sendall(data[:cut])
                client.socket.sendall(data[cut:])
                answers.append(client.responses(len(batches) + 1))
            assert answers[0] == answers[1], data


def test_what_follows_a_rejected_begin_is_not_run(cluster, proxy, one_connection):
    with closing(RawClient(dsn(proxy))) as client, connect(proxy, sslmode="disable") as pinned:
        pinned.execute("listen nothing")
        proxy.set_pool(ConnectionBorrowTimeout=0)
        client.socket.sendall(raw.query(b"begin") + raw.query(b"insert into items values (1)"))
        assert b"FATAL" in client.socket.recv(1000)
        assert client.socket.recv(1) == b""


def test_a_user_that_cannot_connect_keeps_nobody_else_waiting(cluster, proxy):
    proxy.set_pool(MaxConnectionsPercent=50)
    cluster.query("alter role bob connection limit 0")
    with ThreadPoolExecutor(10) as threads:
        waiting = [
            threads.submit(connect, proxy, "bob", client_encoding="LATIN6") for _ in range(10)
        ]
        for n in range(5):
            connect(proxy, client_encoding=f"LATIN{n + 1}").close()
        cluster.query("alter role bob connection limit -1")
        for each in waiting:
            each.result().close()


def test_a_parameter_keeps_its_type(cluster, proxy, one_connection):
    cluster.query("create table widened (n int); grant all on widened to alice")
    with closing(RawClient(dsn(proxy))) as client, closing(RawClient(dsn(proxy))) as other:
        for each, sql in ((client, b"delete from widened where n = $1"), (other, b"select 1")):
            each.socket.sendall(raw.parse(b"a", sql) + raw.SYNC)
            each.responses(1)
        cluster.query("alter table widened alter n type bigint")
        client.socket.sendall(raw.describe(b"a") + raw.SYNC)
        assert client.responses(1)[0] == ("t", b"\0\1\0\0\0\x17")


def test_copy_in_the_extended_protocol(proxy):
    with closing(RawClient(dsn(proxy))) as client:
        start = raw.parse(b"", b"copy items (n) from stdin") + raw.bind(b"") + raw.EXECUTE
        client.socket.sendall(start + raw.SYNC + b"d\0\0\0\x065\nc\0\0\0\x04" + raw.SYNC)
        assert client.responses(1)[-2:] == [("C", b"COPY 1\0"), ("Z", b"I")]
        steps = (raw.parse(b"a", b"nonsense"), raw.parse(b"a", b"select 1"), raw.bind(b"a"))
        client.socket.sendall(b"".join(each + raw.SYNC for each in steps))
        assert "".join(kind for kind, _ in client.responses(3)) == "EZ1Z2Z"


def test_a_cancelled_commit_waits_for_the_quorum(cluster, proxy):
    processes, nodes = LocalProcesses(cluster.directory), ("sn-4", "sn-5", "sn-6")
    waiting = "select from pg_stat_activity where wait_event = 'SyncRep' and query ~ '^insert'"
    with ThreadPoolExecutor(1) as threads, connect(proxy) as client, cluster.connect() as other:
        assert one(client, "select count(*) from items") == 0
        try:
            for node in nodes:
                processes.pause(node)
            commit = threads.submit(client.execute, "insert into items values (1)")
            until(lambda: other.execute(waiting).rowcount, "the commit to wait")
            client.cancel_safe()
            with pytest.raises(TimeoutError):
                commit.result(timeout=0.5)
            assert other.execute(waiting).rowcount
            assert one(other, "select count(*) from items") == 0
        finally:
            for node in nodes:
                processes.resume(node)
        assert commit.result(TIMEOUT_S).rowcount == one(other, "select count(*) from items") == 1


def test_a_cancel_request_stops_a_statement_or_its_wait(cluster, proxy, one_connection):
    def cancelled(client, future):
        client.cancel_safe()
        return future.done() and future.exception()

    sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    with connect(proxy) as first, connect(proxy) as second, ThreadPoolExecutor() as threads:
        running = threads.submit(first.execute, "select pg_sleep(1000)")
        until(lambda: cluster.query(sleeping) == [(1,)], "the statement")
        waiting = threads.submit(second.execute, "insert into items values (1)")
        assert isinstance(until(lambda: cancelled(second, waiting), "it"), errors.QueryCanceled)
        assert not running.done()
        assert isinstance(until(lambda: cancelled(first, running), "it"), errors.QueryCanceled)
        assert one(first, "select count(*) from items") == one(second, "select 0")


def _proxy_process(cluster):
    (row,) = cluster.status()["proxies"]
    return psutil.Process(row["pid"])


def test_bad_input_ends_only_its_client_and_memory_stays_bounded(cluster, proxy):
    proxy.set_pool(MaxConnectionsPercent=50)
    rng, process = random.Random(1), _proxy_process(cluster)
    valid = raw.parse(b"a", b"select 1") + raw.bind(b"a") + raw.EXECUTE + raw.SYNC + raw.query(b"")
    startup = b"\0\0\0\x14\0\3\0\0user\0alice\0\0p\0\0\0\x1cSCRAM-SHA-256\0\0\0\0\6n,,n=,"
    with connect(proxy) as bystander, closing(RawClient(dsn(proxy))) as slow:
        before = process.memory_info().rss
        slow.socket.sendall(raw.query(b"select repeat('x', 1000000) from generate_series(1, 500)"))
        for turn in range(240):
            data = bytearray(valid if turn % 6 == 0 else startup)
            for _ in range(rng.randrange(1, 4)):
                data[rng.randrange(len(data))] = rng.choice([0, 255, rng.randrange(256)])
            with ExitStack() as stack, suppress(ConnectionError):
                if turn % 6 == 0:
                    sock = stack.enter_context(closing(RawClient(dsn(proxy)))).socket
                else:
                    sock = stack.enter_context(
                        socket.create_connection((proxy.host, 5432), TIMEOUT_S)
                    )
                sock.sendall(data)
                sock.shutdown(socket.SHUT_WR)
                while sock.recv(65536):
                    continue
            assert one(bystander, "select %s::int", turn) == turn
        assert process.memory_info().rss - before < 32 << 20
    assert '"exception"' not in (cluster.directory / "logs" / f"{proxy.id}.log").read_text()


def test_logins_follow_the_secrets_and_the_options(cluster, account, proxy):
    def refusal(user="alice", **options):
        with pytest.raises(psycopg.OperationalError) as caught:
            connect(proxy, user, **options)
        return str(caught.value)

    assert "is wrong" in refusal(password="other")
    assert "no credentials for the role carol" in refusal("carol", password="x")
    assert 'database "none" does not exist' in refusal(dbname="none")
    md5 = [{**each, "ClientPasswordAuthType": "POSTGRES_MD5"} for each in proxy.auth]
    proxy.modify(RequireTLS=True, Auth=md5)
    proxy.set_pool(InitQuery="set work_mem = '55MB'; set timezone = 'Asia/Tokyo'")
    assert "requires TLS" in refusal(sslmode="disable")
    checked = {"sslmode": "verify-full", "sslrootcert": cluster.config.fleet.tls_dir / "ca.crt"}
    with connect(proxy, require_auth="md5", **checked) as client:
        assert (one(client, "show work_mem"), str(client.info.timezone)) == ("55MB", "Asia/Tokyo")

    secrets = account.client("secretsmanager")
    for old, new in ((PASSWORDS["bob"], "rotated"), ("rotated", PASSWORDS["bob"])):
        with connect(proxy, "bob", password=old) as client:
            cluster.query(f"alter role bob password '{new}'")
            value = json.dumps({"username": "bob", "password": new})
            secrets.put_secret_value(SecretId="pool-bob", SecretString=value)
            assert "is wrong" in refusal("bob", password=old)
            connect(proxy, "bob", password=new, client_encoding="LATIN7").close()
            assert one(client, "select 1") == 1

    iam, policy = account.client("iam"), {"RoleName": "pool", "PolicyName": "own"}
    iam.put_role_policy(**policy, PolicyDocument=allowing("s3:*", Resource="*"))
    proxy.await_health("UNAVAILABLE")
    assert proxy.health()["Reason"] == "AUTH_FAILURE"
    assert "secretsmanager:GetSecretValue" in proxy.health()["Description"]
    iam.put_role_policy(**policy, PolicyDocument=allowing("secretsmanager:*", Resource="*"))
    proxy.await_health("AVAILABLE")


def test_tokens_name_the_proxy_and_can_reach_the_database_too(cluster, account, proxy):
    iam, named = account.client("iam"), {"UserName": "app"}
    iam.create_user(**named)
    key = iam.create_access_key(**named)["AccessKey"]

    def log_in(user, host=proxy.host):
        token = account.client("rds", key).generate_db_auth_token(host, 5432, user)
        with connect(proxy, user, password=token, sslmode="require") as client:
            return one(client, "select session_user::text")

    proxy.modify(Auth=[{**proxy.auth[0], "IAMAuth": "REQUIRED"}], DefaultAuthScheme="IAM_AUTH")
    with pytest.raises(psycopg.OperationalError, match="IAM authentication failed"):
        log_in("alice")
    proxy.await_log("no identity-based policy allows the rds-db:connect")
    users = f"arn:aws:rds-db:*:*:dbuser:{proxy.id}/*"
    iam.put_user_policy(
        **named, PolicyName="p", PolicyDocument=allowing("rds-db:connect", Resource=users)
    )
    assert log_in("alice") == "alice"
    for wrong in (lambda: connect(proxy), lambda: log_in("alice", "elsewhere")):
        with pytest.raises(psycopg.OperationalError, match="IAM authentication failed"):
            wrong()

    cluster.query("create role tokens login; grant rds_iam to tokens")
    proxy.rds.modify_db_cluster(DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True)
    with pytest.raises(psycopg.OperationalError, match="role/pool is not authorized"):
        log_in("tokens")
    both = allowing(["rds-db:connect", "secretsmanager:*"], Resource="*")
    iam.put_role_policy(RoleName="pool", PolicyName="own", PolicyDocument=both)
    assert log_in("tokens") == "tokens"
    cluster.query("drop role tokens")
    proxy.rds.modify_db_cluster(DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=False)
    iam.delete_user_policy(**named, PolicyName="p")
    iam.delete_access_key(**named, AccessKeyId=key["AccessKeyId"])
    iam.delete_user(**named)


def test_the_calls_refuse_what_aws_refuses_and_a_target_can_be_replaced(proxy):
    rds, named, main = proxy.rds, {"DBProxyName": "pool"}, {"DBClusterIdentifiers": ["main"]}
    (described,) = rds.describe_db_proxies(DBProxyName="POOL")["DBProxies"]
    new = {key: described[key] for key in ("EngineFamily", "RoleArn", "VpcSubnetIds")}
    for code, call, parameters in (
        ("DBProxyAlreadyExistsFault", rds.create_db_proxy, {**named, **new, "Auth": proxy.auth}),
        ("InvalidParameterValue", rds.create_db_proxy, {"DBProxyName": "no-auth", **new}),
        ("InvalidParameterValue", proxy.modify, {"IdleClientTimeout": 0}),
        ("InvalidParameterValue", proxy.set_pool, {"MaxIdleConnectionsPercent": 2}),
        ("DBProxyTargetAlreadyRegisteredFault", rds.register_db_proxy_targets, {**named, **main}),
        (
            "DBProxyEndpointNotFoundFault",
            rds.delete_db_proxy_endpoint,
            {"DBProxyEndpointName": "default"},
        ),
    ):
        with pytest.raises(ClientError, match=code):
            call(**parameters)

    tags = [{"Key": "boreal:port", "Value": str(port := free_ports(1)[0])}]
    rds.create_db_proxy_endpoint(
        **named, DBProxyEndpointName="a", VpcSubnetIds=["x", "y"], Tags=tags
    )
    renamed = rds.modify_db_proxy_endpoint(DBProxyEndpointName="a", NewDBProxyEndpointName="b")
    endpoint = renamed["DBProxyEndpoint"]
    assert (
        rds.list_tags_for_resource(ResourceName=endpoint["DBProxyEndpointArn"])["TagList"] == tags
    )
    at = {"host": endpoint["Endpoint"], "port": port}
    with connect(proxy, **at) as client:
        rds.deregister_db_proxy_targets(**named, **main)
        with pytest.raises(psycopg.OperationalError, match="has no target"):
            client.execute("select 1")
        rds.register_db_proxy_targets(**named, **main)
        assert one(client, "select 1") == 1
    rds.delete_db_proxy_endpoint(DBProxyEndpointName="b")
    until(lambda: is_free(port, at["host"]), "the endpoint's port to be closed")


def test_an_idle_client_is_closed_but_not_one_that_waits_for_the_database(proxy):
    proxy.modify(IdleClientTimeout=1)
    with connect(proxy) as idle, connect(proxy) as busy:
        busy.execute("select pg_sleep(1.8)")
        proxy.await_log("IdleClientTimeout")
        with pytest.raises(psycopg.OperationalError):
            idle.execute("select 1")


def test_idle_clients_outlast_a_failover_and_no_statement_is_repeated(cluster, account, proxy):
    proxy.set_pool(MaxConnectionsPercent=50)
    readers, who = proxy.add_reader_endpoint(), "select aurora_db_instance_identifier()"
    sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    with ExitStack() as stack:
        idle, busy, in_transaction = (
            stack.enter_context(closing(connect(proxy))) for _ in range(3)
        )
        reading = stack.enter_context(connect(proxy, host=readers))
        writer, reader = one(idle, who, prepare=True), one(reading, who)
        in_transaction.execute("begin; insert into items values (1)")
        slow = "insert into items select 2 from pg_sleep(1000)"
        running = stack.enter_context(ThreadPoolExecutor()).submit(busy.execute, slow)
        until(lambda: cluster.query(sleeping) == [(1,)], "the statement")

        cluster.boreal("failover")

        assert one(idle, who, prepare=True) == reader
        until(lambda: one(reading, who) == writer, "the former writer to serve reads")
        assert isinstance(running.exception(), psycopg.OperationalError)
        with pytest.raises(psycopg.OperationalError):
            in_transaction.execute("commit")
        assert cluster.query(sleeping) == [(0,)]
        assert one(idle, "select count(*) from items") == 0

    def highest(metric):
        points = account.client("cloudwatch").get_metric_statistics(
            Namespace="AWS/RDS",
            MetricName=metric,
            Dimensions=[{"Name": "ProxyName", "Value": "pool"}],
            StartTime=datetime.now(UTC) - timedelta(hours=1),
            EndTime=datetime.now(UTC) + timedelta(minutes=1),
            Period=60,
            Statistics=["Maximum"],
        )["Datapoints"]
        return max((each["Maximum"] for each in points), default=0)

    for metric in ("QueryRequests", "ClientConnectionsReceived", "MaxDatabaseConnectionsAllowed"):
        until(lambda metric=metric: highest(metric), metric)


def test_a_killed_proxy_comes_back(cluster, proxy):
    def answers():
        with suppress(psycopg.OperationalError), connect(proxy) as client:
            return one(client, "select true")

    process = _proxy_process(cluster)
    process.kill()
    until(lambda: cluster.status()["proxies"][0]["pid"] != process.pid, "its end")
    until(answers, "the proxy")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_the_labs_checks_pass_through_it(cluster, proxy, tmp_path):
    proxy.set_pool(MaxConnectionsPercent=5)
    run_lab_through(cluster, proxy.host, 5432, 4, tmp_path)
