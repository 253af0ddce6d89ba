"""Goal: the proxy counts pinned sessions by statement, in bounded memory and without literals."""

from boreal.engines import POSTGRES
from boreal.rpc.generated.proxy_pb2 import ProxyConfig
from db_proxy.endpoint import Shared


def test_statements_that_differ_in_literals_count_as_one_and_too_many_as_others():
    shared = Shared(config=ProxyConfig(engine=POSTGRES), credentials=None)
    for number in range(200):
        shared.count_pin("SET", f"set app.key = 'secret {number}'")
        shared.count_pin("LISTEN", f"listen channel_{number}")
    assert shared.pins["SET", "set app.key = ?"] == 200
    assert (len(shared.pins), shared.pins.total()) == (51, 400)
