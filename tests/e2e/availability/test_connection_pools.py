"""Goal: SQLAlchemy's pool behaves behind `boreal exec` as docs/connection-pools.md says.

Method: copies of examples/failover/app.py, with and without a remedy in their URL, share one fault.
Each runs once behind endpoints that hand sockets over, and once behind endpoints that relay. The
seed chooses the fault, and how many requests precede it.
"""

import random
from contextlib import ExitStack, contextmanager

import pytest

from boreal.operations.rehearsal import Rehearsal, private_endpoints
from tests.e2e.roles import settled
from tests.support.failover_example import (
    ASK_FOR_A_WRITER,
    NO_ANSWER,
    STORED,
    application,
    check_stale_writer,
    order,
)

READERS = 1

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


@contextmanager
def applications(cluster, remedy, **rehearsal):
    """The ports of the applications without the remedy, and of those with it."""
    with ExitStack() as stack:
        plain, corrected = [], []
        for handover in (True, False):
            options = Rehearsal(handover=handover, **rehearsal)
            endpoints = stack.enter_context(private_endpoints(cluster.config, options))
            for ports, parameter in ((plain, ""), (corrected, remedy)):
                started = application(endpoints.url, parameter, endpoints.variables)
                ports.append(stack.enter_context(started))
        yield plain, corrected


def order_at_random(ports, seed):
    choices = random.Random(seed)
    for port in choices.choices(ports, k=choices.randrange(200)):
        assert order(port) == STORED


@pytest.mark.parametrize("seed", [1, 2])
def test_a_pool_stays_at_the_former_writer_unless_it_asks_for_a_writer(cluster, seed):
    with applications(cluster, ASK_FOR_A_WRITER) as (plain, corrected):
        order_at_random(plain + corrected, seed)
        former = cluster.writer_name()
        cluster.boreal(*(["kill", former] if seed % 2 else ["failover"]))
        check_stale_writer(plain, corrected)
    settled(cluster)


def test_a_session_of_a_silent_writer_hangs_unless_it_has_a_timeout(cluster):
    remedy = "tcp_user_timeout=3000"
    with applications(cluster, remedy, silent=True, stale_dns_s=0) as (plain, corrected):
        order_at_random(plain + corrected, seed=1)
        cluster.boreal("kill", cluster.writer_name())
        settled(cluster)
        assert {order(port, timeout_s=60) for port in corrected} == {STORED}
        assert {order(port) for port in plain} == {NO_ANSWER}
    settled(cluster)
