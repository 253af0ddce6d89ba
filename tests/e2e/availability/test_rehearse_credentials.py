"""Goal: `rotation` and `expired-token` fail an application that keeps its credentials, and pass one
that renews them, also behind an RDS Proxy.

Method: a fleet for each engine, with a cluster that has a managed secret and an IAM user.
"""

import json
import subprocess
import sys
from contextlib import ExitStack, closing
from dataclasses import dataclass
from urllib.parse import urlsplit

import pytest
import sqlalchemy

from boreal.errors import BadUsage
from boreal.local import aws, cluster
from boreal.testing import Cluster
from lab.sessions import SqlError, retrying
from tests.support.aws_account import Account
from tests.support.command import BOREAL
from tests.support.lab import login_server
from tests.support.lab.rehearsals import application_port
from tests.support.proxies import running_proxy
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs("curl")]

_NAME, _IAM_USER = "shop", "jane"
_USER_SQL = {
    "postgres": ("create role jane login", "grant rds_iam to jane", "grant all on orders to jane"),
    "mysql": (
        "create user jane identified with AWSAuthenticationPlugin as 'RDS'",
        "grant insert on boreal.* to jane",
    ),
}


@dataclass
class Shop:
    fleet: Cluster
    engine: str
    account: Account
    dsn: str
    secret: str


@pytest.fixture(scope="module", params=["postgres", "mysql"])
def shop(request):
    engine = request.param
    with Cluster(engine=engine) as fleet:
        account = Account(aws.exports(fleet.aws.environment))
        rds, kind = account.client("rds"), f"aurora-{engine.replace('gres', 'gresql')}"
        created = rds.create_db_cluster(
            DBClusterIdentifier=_NAME,
            Engine=kind,
            MasterUsername="owner",
            ManageMasterUserPassword=True,
            EnableIAMDatabaseAuthentication=True,
        )
        rds.create_db_instance(
            DBInstanceIdentifier=f"{_NAME}-1",
            DBClusterIdentifier=_NAME,
            Engine=kind,
            DBInstanceClass="db.r6g.large",
        )
        rds.get_waiter("db_instance_available").wait(
            DBInstanceIdentifier=f"{_NAME}-1", WaiterConfig={"Delay": 1, "MaxAttempts": 600}
        )
        dsn = cluster.load(cluster.directory_of(fleet.data_dir, _NAME)).dsn
        statements = ["create table orders (id bigint)", *_USER_SQL[engine]]
        statements += ["grant all on orders to owner"]
        retrying(dsn, lambda session: [session.run(each) for each in statements])
        secret = created["DBCluster"]["MasterUserSecret"]["SecretArn"]
        yield Shop(fleet, engine, account, dsn, secret)


def _rehearse(shop, directory, scenarios, within_s, *arguments):
    """Return the outcomes of `login_server` with these arguments."""
    port = application_port()
    command = (
        *(BOREAL, "rehearse", f"--data-dir={shop.fleet.data_dir}", f"--cluster={_NAME}"),
        f"--check=curl -fsS --noproxy '*' 127.0.0.1:{port}/$BOREAL_CHECK_ID",
        *("--stored-ids=select id from orders", "--rate=5", "--check-timeout=20s", "--json"),
        *(f"--within={within_s}s", f"--report-dir={directory}"),
        *(f"--scenario={each}" for each in scenarios),
        *("--", sys.executable, login_server.__file__, str(port), *arguments),
    )
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=8 * TIMEOUT_S, check=False
    )
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def _assert_verdicts(shop, directory, scenario, other, cause, login, *proxy):
    (broken,) = _rehearse(shop, directory, [scenario], 20, login, "at-start", *proxy)
    assert (broken["holds"], (broken["cause"] or {}).get("title")) == ("failed", cause), broken
    corrected, inapplicable = _rehearse(
        shop, directory, [scenario, other], 120, login, "always", *proxy
    )
    assert corrected["holds"] == "passed", corrected
    assert inapplicable["summary"].startswith("does not apply: the application has not")


def _assert_rotation(shop, directory, *proxy):
    cause = "the former password is kept"
    _assert_verdicts(shop, directory, "rotation", "expired-token", cause, shop.secret, *proxy)


def _assert_expiry(shop, directory, user, *proxy):
    cause = "an expired token is kept"
    _assert_verdicts(shop, directory, "expired-token", "rotation", cause, user, *proxy)


def test_verdict_of_a_rotation(shop, tmp_path):
    _assert_rotation(shop, tmp_path)


def test_verdict_of_an_expired_token(shop, tmp_path):
    _assert_expiry(shop, tmp_path, _IAM_USER)


def test_both_verdicts_hold_behind_a_proxy(shop, tmp_path):
    family, port = ("MYSQL", 3306) if shop.engine == "mysql" else ("POSTGRESQL", 5432)
    # The first secret only makes the target available.
    logins = {"boreal": urlsplit(shop.dsn).password}
    with running_proxy(shop.account, family, logins, target=_NAME) as proxy:
        proxy.modify(Auth=[{"SecretArn": shop.secret}])
        _assert_rotation(shop, tmp_path, f"{proxy.host}:{port}")
        proxy.modify(Auth=[{"SecretArn": shop.secret, "IAMAuth": "REQUIRED"}])
        _assert_expiry(shop, tmp_path, "owner", f"{proxy.host}:{port}")


def _stores(orders):
    try:
        orders.store(1)
    except SqlError:
        return False
    return True


def test_a_test_expires_tokens_only_within_its_block(shop):
    with closing(login_server.Orders(shop.dsn, _IAM_USER, "at-start", shop.account.client)) as kept:
        kept.store(1)
        with shop.fleet.expired_tokens(_NAME):
            until(lambda: not _stores(kept), "the session to end")
            with pytest.raises(SqlError, match=r"PAM authentication failed|Access denied"):
                kept.store(1)
        kept.store(1)


def test_a_test_rotates_only_a_managed_secret(shop):
    with pytest.raises(BadUsage, match="--manage-master-user-password"):
        shop.fleet.rotate_secret("main")
    with closing(
        login_server.Orders(shop.dsn, shop.secret, "once-more", shop.account.client)
    ) as it:
        it.store(1)
        shop.fleet.rotate_secret(_NAME, gap_s=0)
        until(lambda: not _stores(it), "the session to end")
        assert [_stores(it), _stores(it)] == [False, True]


@pytest.mark.parametrize("by_iam", [False, True], ids=["secret", "token"])
def test_the_manuals_listener_lets_sqlalchemy_recover(shop, by_iam):
    secrets, rds = shop.account.client("secretsmanager"), shop.account.client("rds")
    driver = "mysql+pymysql" if shop.engine == "mysql" else "postgresql+psycopg"
    with shop.fleet.rehearsal(_NAME) as rehearsal, ExitStack() as stack:
        url = sqlalchemy.make_url(rehearsal.dsn.partition("?")[0])
        url = url.set(drivername=driver, username=_IAM_USER if by_iam else "owner")
        engine = sqlalchemy.create_engine(url)
        stack.callback(engine.dispose)

        @sqlalchemy.event.listens_for(engine, "do_connect")
        def set_password(_dialect, _record, _arguments, options):
            if by_iam:
                options["password"] = rds.generate_db_auth_token(url.host, url.port, url.username)
            else:
                stored = secrets.get_secret_value(SecretId=shop.secret)["SecretString"]
                options["password"] = json.loads(stored)["password"]

        def check():
            with engine.begin() as connection:
                connection.exec_driver_sql("insert into orders values (1)")

        def fault():
            if by_iam:
                stack.enter_context(shop.fleet.expired_tokens(_NAME))
            else:
                shop.fleet.rotate_secret(_NAME)

        assert rehearsal.assert_recovers(check, fault, within_s=120) > 0


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_rotation_leaves_the_schedule_as_it_was(shop, is_scheduled):
    secrets = shop.account.client("secretsmanager")
    change = secrets.rotate_secret if is_scheduled else secrets.cancel_rotate_secret
    change(SecretId=shop.secret)
    shop.fleet.rotate_secret(_NAME, gap_s=0)
    assert secrets.describe_secret(SecretId=shop.secret)["RotationEnabled"] is is_scheduled
