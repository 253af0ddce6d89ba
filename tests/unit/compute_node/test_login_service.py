"""Goal: a login with a key of IAM waits briefly for the AWS service, and passes only by its word.

Method: the test is the service, and calls the gRPC methods directly.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from boreal.errors import InvalidToken
from boreal.rpc.generated.logins_pb2 import LoginDecision, StreamLoginsRequest
from compute_node.cluster_view import ClusterView
from compute_node.iam_auth import checker
from compute_node.login_service import LoginService

CONFIG = SimpleNamespace(cluster="", known_as=("db:1",), access_keys=None, credential_faults=None)
TOKEN = "db:1/?X-Amz-Credential=AKIAABCDEFGHIJKLMNOP%2F20260101"


def stream(service):
    return aclosing(service.StreamLogins(StreamLoginsRequest(), None))


async def test_an_instance_without_root_keys_asks_a_service_that_connects_later():
    service = LoginService(CONFIG)
    check = checker(CONFIG, service.check, lambda: ClusterView(host_names=["name"]))
    login = asyncio.create_task(check(TOKEN, "jane"))
    async with stream(service) as lost:
        attempt = await anext(lost)
    async with stream(service) as attempts:
        assert await anext(attempts) == attempt
    assert (attempt.cluster, attempt.role, attempt.token) == ("main", "jane", TOKEN)
    assert "name" in attempt.addresses
    await service.DecideLogin(LoginDecision(id=attempt.id, allowed=True), None)
    await login


async def test_each_login_gets_its_own_decision():
    service = LoginService(CONFIG)
    logins = [asyncio.create_task(service.check(TOKEN, role)) for role in ("jane", "john")]
    async with stream(service) as attempts:
        jane, john = await anext(attempts), await anext(attempts)
        for decision in (
            LoginDecision(id="unknown", allowed=True),
            LoginDecision(id=jane.id, reason="no policy"),
            LoginDecision(id=jane.id, allowed=True),
            LoginDecision(id=john.id, allowed=True),
        ):
            await service.DecideLogin(decision, None)
        refused, allowed = await asyncio.gather(*logins, return_exceptions=True)
        assert (refused.message, allowed) == ("no policy", None)
        service.close()
        assert [each async for each in attempts] == []


async def test_a_login_without_a_decision_is_refused():
    service = LoginService(CONFIG, decision_s=0.01)
    with pytest.raises(InvalidToken, match="is not connected"):
        await service.check(TOKEN, "jane")
    async with stream(service) as attempts:
        taken = asyncio.ensure_future(anext(attempts))
        with pytest.raises(InvalidToken, match="does not answer"):
            await service.check(TOKEN, "jane")
        await taken
