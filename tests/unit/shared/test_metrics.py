"""Metrics and probes are served beside an event loop, and only while that loop runs.

Method: the real server on a real port; scrapes come from a thread.
"""

from __future__ import annotations

import asyncio
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client import Metric
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from boreal.errors import BadUsage
from boreal.names import HOST
from boreal.observability import metrics
from boreal.observability.histogram import Durations, Sizes
from boreal.observability.metrics import counter, gauge, gauges, histograms, served
from boreal.rpc.edge import use_identity
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

ABOUT = {"component": "test", "name": "one"}


def scrape(port: int) -> dict[str, Metric]:
    request = urllib.request.Request(
        f"http://{HOST}:{port}/metrics",
        headers={"Accept": "application/openmetrics-text; version=1.0.0"},
    )
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as answer:
        text = answer.read().decode()
    families = text_string_to_metric_families(text)  # type: ignore[no-untyped-call]
    return {family.name: family for family in families}


@pytest.fixture
def port() -> int:
    return free_ports(1)[0]


async def test_a_scrape_reads_on_the_loop_and_aside_of_it(port: int) -> None:
    threads: dict[str, int] = {}

    def collect() -> Iterator[Metric]:
        threads["loop"] = threading.get_ident()
        yield gauge("boreal_depth_bytes", "How deep it is.", 7)
        yield counter("boreal_dives_total", "How often somebody went.", 3)

    def aside() -> Iterator[Metric]:
        threads["aside"] = threading.get_ident()
        yield gauges(
            "boreal_fish", "How many there are.", ("kind",), [(("cod",), 2), (("eel",), 0)]
        )

    async with served(HOST, port, collect, about=ABOUT, aside=aside):
        found = await asyncio.to_thread(scrape, port)
    assert threads["loop"] == threading.get_ident() != threads["aside"]
    assert (found["boreal_depth_bytes"].unit, found["boreal_depth_bytes"].type) == (
        "bytes",
        "gauge",
    )
    assert found["boreal_dives"].samples[0].name == "boreal_dives_total"
    assert [s.labels["kind"] for s in found["boreal_fish"].samples] == ["cod", "eel"]
    assert found["boreal_process"].samples[0].labels.keys() == {"component", "name", "version"}
    assert found["process_cpu_seconds"].samples


def status(port: int, path: str) -> int:
    try:
        with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=TIMEOUT_S) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


async def test_probes_are_answered_as_the_process_is(port: int) -> None:
    well = False
    async with served(HOST, port, list, about=ABOUT, ready=lambda: well):
        assert await asyncio.to_thread(status, port, "/alive") == 200
        assert await asyncio.to_thread(status, port, "/ready") == 503
        well = True
        assert await asyncio.to_thread(status, port, "/ready") == 200


async def test_certificate_expiry_is_exported(port: int, tmp_path: Path) -> None:
    issue(tmp_path, ["sn-1"])
    identity = Identity.load(tmp_path / "sn-1")
    name = "boreal_certificate_expiry_timestamp_seconds"
    async with served(HOST, port, list, about=ABOUT):
        assert name not in await asyncio.to_thread(scrape, port)
        use_identity(identity)
        try:
            found = await asyncio.to_thread(scrape, port)
        finally:
            use_identity(None)
    assert (found[name].type, found[name].unit) == ("gauge", "seconds")
    assert found[name].samples[0].value == identity.ends_at()


async def test_histograms_are_cumulative(port: int) -> None:
    sizes, durations = Sizes(1, 3), Durations(first=10, last=12)
    for size in (0, 1, 2, 100):
        sizes.observe(size)
    durations.observe(0.0015)

    def collect() -> Iterator[Metric]:
        yield histograms("boreal_a_bytes", "Sizes.", ("of",), [(("x",), sizes)])
        yield histograms("boreal_b_seconds", "Times.", (), [((), durations)])

    async with served(HOST, port, collect, about=ABOUT):
        found = await asyncio.to_thread(scrape, port)
    values = {s.labels.get("le", s.name[15:]): s.value for s in found["boreal_a_bytes"].samples}
    assert values == {"1.0": 2, "3.0": 3, "7.0": 3, "+Inf": 4, "count": 4, "sum": 103}
    values = {s.labels.get("le", s.name[17:]): s.value for s in found["boreal_b_seconds"].samples}
    assert values["0.001024"] == 0
    assert values["0.002048"] == values["+Inf"] == values["count"] == 1
    assert values["sum"] == 0.0015


async def test_a_hung_loop_fails_the_scrape(port: int) -> None:
    async with served(HOST, port, list, about=ABOUT):
        with pytest.raises(TimeoutError):  # this call blocks the loop
            urllib.request.urlopen(f"http://{HOST}:{port}/alive", timeout=0.2)  # noqa: ASYNC210
        assert "boreal_process" in await asyncio.to_thread(scrape, port)


@pytest.mark.parametrize("path", [b"/metrics", b"/ready"])
async def test_a_request_that_outlives_the_server_is_refused(port, path, capfd):
    async with served(HOST, port, list, about=ABOUT):
        late = socket.create_connection((HOST, port), TIMEOUT_S)
        await asyncio.to_thread(scrape, port)  # connections are accepted in order
    with late, late.makefile("rb") as answer:
        late.sendall(b"GET %s HTTP/1.0\r\n\r\n" % path)
        assert (await asyncio.to_thread(answer.read)).split()[1] == b"503"
    assert "Traceback" not in capfd.readouterr().err


async def test_what_cannot_be_collected_fails_the_scrape_alone(
    port: int, capfd: pytest.CaptureFixture[str]
) -> None:
    def collect() -> Iterator[Metric]:
        raise LookupError("no such gauge")

    async with served(HOST, port, collect, about=ABOUT):
        with pytest.raises(urllib.error.HTTPError, match="500") as refused:
            await asyncio.to_thread(scrape, port)
        refused.value.close()
    assert "no such gauge" in capfd.readouterr().err


async def test_silent_clients_delay_no_scrape_and_are_bounded(
    port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with served(HOST, port, list, about=ABOUT):
        with socket.create_connection((HOST, port), TIMEOUT_S):
            assert "boreal_process" in await asyncio.to_thread(scrape, port)
        monkeypatch.setattr(metrics, "_MAX_THREADS", 1)
        with socket.create_connection((HOST, port), TIMEOUT_S) as refused:
            assert await asyncio.to_thread(refused.recv, 1) == b""
        monkeypatch.undo()
        monkeypatch.setattr(metrics._Handler, "timeout", 0.05)
        with socket.create_connection((HOST, port), TIMEOUT_S) as silent:
            assert await asyncio.to_thread(silent.recv, 1) == b""


async def test_the_port_is_free_again_afterwards(port: int) -> None:
    for _ in range(2):
        async with served(HOST, port, list, about=ABOUT):
            await asyncio.to_thread(scrape, port)


async def test_a_taken_port_is_a_clear_error(port: int) -> None:
    refused = pytest.raises(BadUsage, match=f"{HOST}:{port}.*--metrics-port")
    with socket.create_server((HOST, port)), refused:
        async with served(HOST, port, list, about=ABOUT):
            pass
