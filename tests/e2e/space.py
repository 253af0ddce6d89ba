"""Drives a local cluster's garbage collection, and measures what its processes keep."""

from contextlib import closing, contextmanager, suppress
from threading import Event, Thread
from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families

from bench.workspace import stored_bytes
from boreal.engines import MYSQL
from boreal.errors import NotNow
from boreal.local import cluster as configs
from boreal.types import parse_lsn
from tests.support.waiting import TIMEOUT_S, until

MIB = 1 << 20


def node_metrics(cluster, name, volume=None):
    """A metric of each storage node, added up over its volumes. Waits for one that is starting."""

    def read(node):
        port = node.pages_metrics_port if name.startswith("boreal_pages_") else node.metrics_port
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
            families = text_string_to_metric_families(answer.read().decode())
            samples = (sample for family in families for sample in family.samples)
            return [
                x.value for x in samples if x.name == name and volume in {None, x.labels["volume"]}
            ]

    nodes = configs.load(cluster.config.fleet.directory).fleet.storage
    return {x.name: sum(until(lambda x=x: read(x), name)) for x in nodes}


def durable_lsn(cluster):
    return parse_lsn(until(lambda: cluster.status()["volume"]["vdl"], "a writer"))


def write_wal(cluster, size_mib):
    """Write about so much WAL that leaves no table behind."""
    with closing(cluster.connect()) as connection, connection.cursor() as cursor:
        if cluster.config.engine == MYSQL:
            cursor.execute("create table if not exists wal_filler (id int primary key, b longblob)")
            for _ in range(size_mib):
                cursor.execute("replace into wal_filler values (1, repeat(md5(rand()), 11000))")
            cursor.execute("drop table wal_filler")
        else:
            message = f"pg_logical_emit_message(true, 'fill', repeat('x', {MIB}))"
            cursor.execute(f"select count({message}) from generate_series(1, {size_mib})")


def collect_garbage(cluster, step_mib=4, timeout_s=TIMEOUT_S):
    """Write WAL until every node's GC cutoff has passed all that is committed now.

    The fleet must keep no history. `step_mib` should be a quarter of its `--retain-log-mib`.
    """
    cluster.take_bundle()
    lsn, volume = durable_lsn(cluster), cluster.status()["volume"]["id"]

    def lowest(name):
        return min(node_metrics(cluster, name, volume).values())

    def has_passed():
        # WAL keeps a pass at full speed, but during a long backlog it would fill the disk.
        if lowest("boreal_segment_floor_bytes") < lsn + 512 * MIB:
            write_wal(cluster, step_mib)
            with suppress(NotNow):
                cluster.take_bundle()
        return lowest("boreal_pages_retired_bytes") > lsn

    until(has_passed, "garbage collection", timeout_s)


def await_sweeps(cluster, timeout_s=TIMEOUT_S):
    def are_done():
        return not any(node_metrics(cluster, "boreal_pages_sweeping").values())

    until(are_done, "the sweeps", timeout_s)


def page_file_bytes(cluster):
    """By node: the size of the files of page images and initial pages."""
    sizes = dict.fromkeys(cluster.config.fleet.storage_names, 0)
    for node in sizes:
        for path in (cluster.directory / node).glob("volumes/*/pages/*/*.images"):
            with suppress(FileNotFoundError):
                sizes[node] += path.stat().st_size
    return sizes


@contextmanager
def peak_bytes(*directories):
    """Yields the most that each directory has taken so far."""
    peaks, ended = [0] * len(directories), Event()

    def sample():
        while not ended.wait(0.2):
            peaks[:] = map(max, peaks, map(stored_bytes, directories), strict=False)

    thread = Thread(target=sample)
    thread.start()
    try:
        yield peaks
    finally:
        ended.set()
        thread.join()
