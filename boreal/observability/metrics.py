"""Prometheus metrics and HTTP probes of one process, served by prometheus_client's server.

Hot paths only increment plain counters. A scrape runs in its own thread, reads them on the event
loop, and formats the result back in the thread. A process whose loop hangs therefore fails its
scrapes and probes. (aiohttp is not used: importing it costs each process 0.2 s and 15 MiB.)

Names follow Prometheus' conventions: `boreal_`, the subject, the base unit, and `_total` for
counters. LSNs are bytes, so their rate is bytes per second. The scraper's target labels
(`instance`, `zone`, `component`) and `boreal_process_info` identify the process; labels here only
name its peers.
"""

from __future__ import annotations

import asyncio
import socket
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from concurrent import futures
from contextlib import asynccontextmanager
from socketserver import TCPServer
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler
from wsgiref.types import StartResponse, WSGIEnvironment

from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
)
from prometheus_client.exposition import ThreadingWSGIServer, make_wsgi_app
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from boreal import __version__
from boreal.errors import BadUsage, NotNow
from boreal.names import FIRST
from boreal.observability import logs
from boreal.observability.histogram import Durations, Sizes
from boreal.rpc.edge import certificates_end_at

Collect = Callable[[], Iterable[Metric]]
"""A function that returns a process's metrics. It runs on the event loop, so it may take only about
a millisecond.
"""

_LOOP_TIMEOUT_S = 5.0
"""How long a scrape waits for the event loop. It is below Prometheus' default scrape timeout of 10
s.
"""
_MAX_THREADS = 128
"""The number of threads at which a process refuses further scrapes."""
_UNITS = ("seconds", "bytes")

_log = logs.Log()


@asynccontextmanager
async def served(
    host: str,
    port: int | None,
    collect: Collect,
    *,
    about: Mapping[str, str],
    aside: Collect | None = None,
    ready: Callable[[], bool] = lambda: True,
) -> AsyncIterator[None]:
    """Serve /metrics, /alive and /ready at HOST:PORT, if there is a port. Raises BadUsage if it is
    taken.

    /ready answers 503 while `ready` is false. `about` labels `boreal_process_info`. `aside` runs in
    the scrape's thread: use it for metrics that read the file system.
    """
    if port is None:
        yield
        return
    loop = asyncio.get_running_loop()
    on_loop = _LoopCaller(loop)
    labels = {**about, "version": __version__}
    registry = CollectorRegistry()
    registry.register(_Collector(lambda: on_loop.call(lambda: list(collect()))))
    registry.register(_Collector(lambda: _process_metrics(labels)))
    registry.register(_Collector(aside or list))
    ProcessCollector(registry=registry)
    scrape = make_wsgi_app(registry, disable_compression=True)  # not worth it within a zone
    probes = {"/alive": lambda: True, "/ready": ready}

    def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        try:
            if (probe := probes.get(environ["PATH_INFO"])) is None:
                return scrape(environ, start_response)  # type: ignore[no-any-return]
            passed = on_loop.call(probe)
        except NotNow:
            passed = False
        status = "200 OK" if passed else "503 Service Unavailable"
        start_response(status, [("Content-Type", "text/plain")])
        return [b"yes\n" if passed else b"no\n"]

    try:
        server = _Server(host, port)
    except OSError as error:
        raise BadUsage(
            f"cannot serve metrics on {host}:{port}: {error.strerror or error}; free that port or "
            "choose another --metrics-port"
        ) from error
    with server:
        server.set_app(app)
        loop.add_reader(server.fileno(), server.handle_request)  # `serve_forever` would poll
        _log.info("metrics are served", address=f"{host}:{port}")
        try:
            yield
        finally:
            on_loop.closed = True
            loop.remove_reader(server.fileno())


class _LoopCaller:
    """Calls functions on the event loop for the requests' threads, which may outlive the server."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.closed = False

    def call[T](self, function: Callable[[], T]) -> T:
        """Run `function` on the event loop and return its result. Raises NotNow if the loop hangs
        or the server has closed.
        """
        answer: futures.Future[T] = futures.Future()
        try:
            self._loop.call_soon_threadsafe(self._answer, function, answer)
        except RuntimeError as error:
            raise NotNow("the event loop has closed") from error
        if not futures.wait([answer], _LOOP_TIMEOUT_S).done:
            raise NotNow("the event loop does not answer")
        return answer.result()

    def _answer[T](self, function: Callable[[], T], answer: futures.Future[T]) -> None:
        if self.closed:
            answer.set_exception(NotNow("the process is stopping"))
            return
        try:
            answer.set_result(function())
        except Exception as error:  # noqa: BLE001 - `call` raises it
            answer.set_exception(error)


def _process_metrics(about: dict[str, str]) -> Iterable[Metric]:
    yield InfoMetricFamily("boreal_process", "Which process of the cluster this is.", value=about)
    if (ends_at := certificates_end_at()) is not None:
        yield gauge(
            "boreal_certificate_expiry_timestamp_seconds",
            "Earliest expiry of the certificates that this process loaded at its start.",
            ends_at,
        )


class _Collector(Collector):
    def __init__(self, collect: Collect) -> None:
        self._collect = collect

    def collect(self) -> Iterable[Metric]:
        return self._collect()


class _Handler(WSGIRequestHandler):
    timeout = 10.0

    def log_message(self, *_args: object, **_kwargs: object) -> None:
        """Do not log each request."""


class _Server(ThreadingWSGIServer):
    """The HTTP server of prometheus_client, with a bound on threads and without its reverse DNS
    look-up.
    """

    def __init__(self, host: str, port: int) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Handler)
        self.socket.setblocking(False)

    def server_bind(self) -> None:
        TCPServer.server_bind(self)
        self.server_name, self.server_port = "boreal", self.server_address[1]
        self.setup_environ()

    def verify_request(self, *_args: Any, **_kwargs: Any) -> bool:
        return threading.active_count() < _MAX_THREADS

    def handle_error(self, _request: object, client_address: object) -> None:
        _log.info("a scrape failed", by=str(client_address), why=str(sys.exception()))


# --- metric families -----------------------------------------------------------------------------

Rows = Iterable[tuple[Sequence[str], float]]
"""The samples of a metric, as pairs of label values and a value."""


def gauge(name: str, text: str, value: float) -> Metric:
    """A gauge without labels."""
    return gauges(name, text, (), [((), value)])


def gauges(name: str, text: str, labels: Sequence[str], rows: Rows) -> Metric:
    """A gauge with labels."""
    family = GaugeMetricFamily(name, text, labels=labels, unit=_unit(name))
    for values, value in rows:
        family.add_metric(values, value)
    return family


def counter(name: str, text: str, value: float) -> Metric:
    """A counter without labels. The name ends in `_total`."""
    return counters(name, text, (), [((), value)])


def counters(name: str, text: str, labels: Sequence[str], rows: Rows) -> Metric:
    """A counter with labels."""
    family = CounterMetricFamily(name, text, labels=labels, unit=_unit(name.removesuffix("_total")))
    for values, value in rows:
        family.add_metric(values, value)
    return family


def histogram(name: str, text: str, observed: Durations | Sizes) -> Metric:
    """A histogram without labels."""
    return histograms(name, text, (), [((), observed)])


def histograms(
    name: str,
    text: str,
    labels: Sequence[str],
    rows: Iterable[tuple[Sequence[str], Durations | Sizes]],
) -> Metric:
    """A histogram with labels."""
    family = HistogramMetricFamily(name, text, labels=labels, unit=_unit(name))
    for values, observed in rows:
        reading = observed.reading()
        buckets = [(_bound(bound), float(count)) for bound, count in reading.buckets]
        family.add_metric(values, [*buckets, ("+Inf", float(reading.observations))], reading.total)
    return family


def by_cluster(clusters: Iterable[tuple[str, Iterable[Metric]]]) -> Iterable[Metric]:
    """Merge the families of several clusters, with each one's name in the label `cluster`.

    The first cluster's series have no such label: users' rules and stored series rely on that.
    """
    merged: dict[str, Metric] = {}
    for cluster, families in clusters:
        for family in families:
            if cluster != FIRST:
                for sample in family.samples:
                    sample.labels["cluster"] = cluster
            if merged.setdefault(family.name, family) is not family:
                merged[family.name].samples += family.samples
    return merged.values()


def _bound(bound: float) -> str:
    """Format a bucket bound as Prometheus does: 0.000128, 1.048575e+06."""
    return str(floatToGoString(bound))  # type: ignore[no-untyped-call]


def _unit(name: str) -> str:
    return next((unit for unit in _UNITS if name.endswith("_" + unit)), "")
