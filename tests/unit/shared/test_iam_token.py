"""Goal: a token is accepted only for its role, its address and its lifetime.

Method: tokens that botocore creates offline, as `aws rds generate-db-auth-token` does, each wrong
in one way.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qs, quote

import pytest
from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.session import Session

from boreal.errors import InvalidToken
from boreal.model.host_names import HostNames
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, CustomEndpoint, InstanceSpec
from boreal.security.iam_token import MAX_BYTES, check

KEY, SECRET = "AKIAEXAMPLE000000001", "a secret/with+signs="
KEYS = {KEY: SECRET, "AKIAEXAMPLE000000002": "another"}
HOST, PORT, ROLE = "db.example.com", 54320, "jane"
ADDRESS = f"{HOST}:{PORT}"
SESSION = Session()
"""Shared, because each session loads the model of RDS."""


def made(
    host: str = HOST,
    port: int = PORT,
    role: str = ROLE,
    region: str = "eu-north-1",
    key: str = KEY,
    secret: str = SECRET,
    session_token: str | None = None,
) -> str:
    client: Any = SESSION.create_client(
        "rds",
        region_name=region,
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        aws_session_token=session_token,
    )
    return str(client.generate_db_auth_token(DBHostname=host, Port=port, DBUsername=role))


@pytest.fixture(scope="module")
def token() -> str:
    return made()


def made_at(token: str) -> datetime:
    """Ages count from here: by the clock they would grow while a busy machine runs the tests."""
    return datetime.fromisoformat(parse_qs(token)["X-Amz-Date"][0])


def look(token: str, *, role: str = ROLE, addresses: tuple[str, ...] = (ADDRESS,)) -> None:
    check(token, role, addresses, KEYS.get, datetime.now(UTC))


def signed(parameters: dict[str, str], service: str = "rds-db", expires: int = 900) -> str:
    """A token with a good signature of whatever it says."""
    request = AWSRequest(method="GET", url=f"https://{ADDRESS}/", params=parameters)
    SigV4QueryAuth(Credentials(KEY, SECRET), service, "eu-north-1", expires=expires).add_auth(
        request
    )
    return str(request.url).removeprefix("https://")


# --- what lets in ---------------------------------------------------------------------------------


def test_a_token_lets_its_role_in(token: str) -> None:
    look(token)
    look(token, addresses=("elsewhere:1", ADDRESS.upper()))


def test_where_no_address_is_known_none_is_accepted(token: str) -> None:
    with pytest.raises(InvalidToken, match="is not known"):
        look(token, addresses=())


@pytest.mark.parametrize("role", ["Jane Doe", "jane+doe@example.com", "jäne", "a=b&c/d%41"])
def test_a_role_may_have_any_name(role: str) -> None:
    look(made(role=role), role=role)


def test_temporary_credentials_have_a_token_of_their_own() -> None:
    session_token = "IQoJ/b3+JpZ2lu==" * 60
    token = made(session_token=session_token)
    look(token)
    with pytest.raises(InvalidToken, match="not signed"):
        look(token.replace(quote(session_token, safe=""), "another"))


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost"])
def test_hosts_may_be_addresses(host: str) -> None:
    written = f"[{host}]" if ":" in host else host
    look(made(host=written), addresses=(f"{written}:{PORT}",))


@pytest.mark.parametrize(
    ("host", "accepted"),
    [
        ("shop.cluster-boreal.us-west-2", True),
        ("Shop.cluster-ro-boreal.us-west-2", True),
        ("shop.cluster-abcdefghijk1.us-west-2", True),
        ("reports.cluster-custom-boreal.us-west-2", True),
        ("shop-db-1.boreal.us-west-2", True),
        ("chosen.boreal.us-west-2", True),
        ("main.cluster-boreal.us-west-2", False),
        ("former.cluster-boreal.us-west-2", False),
        ("shop.cluster-boreal.us-east-1", False),
        ("shop.cluster-custom-boreal.us-west-2", False),
        ("shop.proxy-boreal.us-west-2", False),
        ("shop.boreal.us-west-2", False),
        ("db-1.boreal.us-west-2", False),
        ("127.0.16.1.boreal.us-west-2", False),
    ],
)
def test_only_the_clusters_own_names_hold_at_any_port(host: str, accepted: bool) -> None:
    spec = ClusterSpec(
        name="former",
        attributes={"aws": '{"name": "shop"}'},
        endpoints={"reports": CustomEndpoint()},
        instances=[
            InstanceSpec(name="db-1"),
            InstanceSpec(name="db-2", attributes={"aws": '{"name": "chosen"}'}),
        ],
    )
    addresses = (ADDRESS, *HostNames("us-west-2").of_cluster(spec))
    with nullcontext() if accepted else pytest.raises(InvalidToken, match="is not known"):
        look(made(host=f"{host}.rds.amazonaws.com", port=1), addresses=addresses)


def test_clients_write_the_same_in_several_ways(token: str) -> None:
    """AWS's client for Go leaves out the slash and sorts the parameters."""
    start, _, query = token.partition("/?")
    look(f"{start}?{'&'.join(sorted(query.split('&')))}")


# --- what does not --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("age", "why"),
    [
        (timedelta(minutes=15, seconds=1), "expired"),
        (timedelta(days=400), "expired"),
        (timedelta(minutes=-5, seconds=-1), "not yet current"),
    ],
)
def test_it_has_its_time(token: str, age: timedelta, why: str) -> None:
    with pytest.raises(InvalidToken, match=why):
        check(token, ROLE, (ADDRESS,), KEYS.get, made_at(token) + age)


@pytest.mark.parametrize("age", [timedelta(minutes=15), timedelta(minutes=-5)])
def test_clocks_may_differ_a_little(token: str, age: timedelta) -> None:
    check(token, ROLE, (ADDRESS,), KEYS.get, made_at(token) + age)


def test_it_may_ask_for_less_time_but_not_for_more() -> None:
    asked = {"Action": "connect", "DBUser": ROLE}
    for expires, age in ((60, timedelta(minutes=2)), (86_400, timedelta(minutes=16))):
        with pytest.raises(InvalidToken, match="expired"):
            check(signed(asked, expires=expires), ROLE, (), KEYS.get, datetime.now(UTC) + age)


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"role": "other"}, "role 'other'"),
        ({"role": ROLE.upper()}, "role 'JANE'"),
        ({"host": "db.example.org"}, "not known"),
        ({"port": PORT + 1}, "not known"),
        ({"key": "AKIAEXAMPLE000000003"}, "no access key"),
        ({"key": "AKIAEXAMPLE000000002"}, "not signed"),
        ({"secret": "guessed"}, "not signed"),
    ],
)
def test_another_role_address_or_key_is_refused(wrong: dict[str, Any], why: str) -> None:
    with pytest.raises(InvalidToken, match=why):
        look(made(**wrong))


def test_another_service_is_refused() -> None:
    asked = {"Action": "connect", "DBUser": ROLE}
    look(signed(asked))
    with pytest.raises(InvalidToken, match="rds-db"):
        look(signed(asked, service="rds"))


def test_another_action_is_refused() -> None:
    with pytest.raises(InvalidToken, match="Action"):
        look(signed({"Action": "DescribeDBClusters", "DBUser": ROLE}))


PARTS = ["Action", "DBUser", "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires",
         "X-Amz-SignedHeaders", "X-Amz-Signature"]  # fmt: skip


def change(value: str) -> str:
    """Another last character that may stand there as well."""
    return value[:-1] + ("1" if value[-1] == "0" else "0")


@pytest.mark.parametrize("alter", [change, lambda _: "", lambda value: value + "0"])
@pytest.mark.parametrize("part", PARTS)
def test_no_part_can_be_altered(token: str, part: str, alter: Callable[[str], str]) -> None:
    start, _, query = token.partition("?")
    pairs = [pair.split("=") for pair in query.split("&")]
    altered = {name: alter(value) if name == part else value for name, value in pairs}
    with pytest.raises(InvalidToken):
        look(
            f"{start}?{'&'.join(f'{name}={value}' for name, value in altered.items())}",
            role=altered["DBUser"],
        )


@pytest.mark.parametrize("part", PARTS)
def test_no_part_can_be_left_out_or_repeated(token: str, part: str) -> None:
    start, _, query = token.partition("?")
    pairs = query.split("&")
    (its,) = (pair for pair in pairs if pair.startswith(f"{part}="))
    with pytest.raises(InvalidToken, match=part):
        look(f"{start}?{'&'.join(pair for pair in pairs if pair != its)}")
    with pytest.raises(InvalidToken, match="twice"):
        look(f"{token}&{its}")


def test_neither_can_its_address_nor_region(token: str) -> None:
    for wrong in (
        token.replace(ADDRESS, f"{HOST}:{PORT + 1}"),
        token.replace(ADDRESS, f"x{ADDRESS}"),
        token.replace("eu-north-1", "eu-north-2"),
        f"{token}&more=1",
    ):
        assert wrong != token
        with pytest.raises(InvalidToken, match="not signed"):
            look(wrong, addresses=())


@pytest.mark.parametrize(
    "nonsense",
    ["", "secret", "?", ":", "a:1/?", "/?Action=connect", "https://{token}", "{token}#x",
     "{token} ", "{token}\n", "u:p@{token}", "é{token}", "[{token}", "a:99999/?b=c",
     "a:1/?b=%ff", "\0"],
)  # fmt: skip
def test_malformed_tokens_are_refused(token: str, nonsense: str) -> None:
    with pytest.raises(InvalidToken):
        look(nonsense.format(token=token), addresses=())


def test_it_is_too_long(token: str) -> None:
    with pytest.raises(InvalidToken, match="longer"):
        look(f"{token}&more={'x' * MAX_BYTES}")
    look(made(session_token="x" * (MAX_BYTES - 600)))


def test_the_reason_discloses_no_secret(token: str) -> None:
    signature = token.partition("X-Amz-Signature=")[2]
    for wrong in (made(secret="guessed"), made(role="other"), f"{token}&x=1", "my password"):
        with pytest.raises(InvalidToken) as refused:
            look(wrong)
        for secret in (SECRET, signature, "my password"):
            assert secret not in refused.value.message
