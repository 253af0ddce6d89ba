"""Goal: the commands of docs/kubernetes.md work on real kubelets, backup to S3 among them.

Method: they are read from the page and run in bash (manual.py), under a ledger.
"""

import re
import time
from contextlib import closing
from datetime import UTC, datetime

import pytest

from tests.kubernetes import kind
from tests.kubernetes.manual import SECTIONS, run_sections
from tests.kubernetes.object_store import ENDPOINT, object_store
from tests.support.s3_server import BUCKET
from tests.support.waiting import until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]


def test_the_commands_run_in_the_order_of_the_page(client, tmp_path):
    if kind.status()["control"]["host"] == "control-0":  # they must not depend on that
        kind.kubectl("delete", "pod", "control-0")
        kind.wait_healthy()
    rows = client.rows()
    try:
        output = run_sections(tmp_path, *(each for each in SECTIONS if each != "Backups"))
        assert re.search(r"^NAME +ENGINE +WRITER +READERS +FROM +STATE +AGE", output, re.MULTILINE)
        assert ledger_rows(client, kind.service_dsn("dev-writer")) >= rows
        until(lambda: kind.status("shop")["endpoints"]["writer"]["instances"], "shop to serve")
    finally:
        kind.kubectl("delete", "borealcluster", "dev", "--ignore-not-found")
        if "shop" in kind.boreal("clusters").split():
            kind.boreal("drop", "shop", "--yes")


def ledger_rows(client, dsn):
    return set(kind.query(dsn, f"select client, number from lab_{client.name}"))


def is_restorable(moment):
    windows = kind.status()["backup"]["windows"]
    return windows and datetime.fromisoformat(windows[-1]["to"]) > moment


def test_main_is_backed_up_to_s3_and_restored_from_it(client, tmp_path):
    with object_store() as store, closing(store.client()) as s3:
        variables = store.environment | {
            "BOREAL_ARCHIVE": store.url,
            "BOREAL_ARCHIVE_ENDPOINT": ENDPOINT,
            "BOREAL_ARCHIVE_TIMEOUT": "2",
        }
        (tmp_path / "archive.env").write_text("".join(f"{k}={v}\n" for k, v in variables.items()))
        try:
            run_sections(tmp_path, "Backups")
            until(lambda: kind.status()["backup"]["windows"], "a restore window")
            client.progress(20)
            before, moment, moment_s = client.rows(), datetime.now(UTC), time.monotonic()
            client.progress(20)
            until(lambda: is_restorable(moment), "the upload")
            assert s3.list_objects_v2(Bucket=BUCKET)["KeyCount"]

            source = {"backup": "main", "archive": store.url, "at": moment.isoformat()}
            with kind.applied("restored", {"from": source}) as restored:
                rows = ledger_rows(client, restored)
            assert rows >= before
            assert not rows & client.rows(sent_after_s=moment_s)
        finally:
            kind.boreal("backups", "retention", "0")
            kind.kubectl("delete", "secret", "boreal-archive", "--ignore-not-found")
            kind.kubectl("delete", "pod", "replicator-0")
