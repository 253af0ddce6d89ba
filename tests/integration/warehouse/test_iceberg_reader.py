"""Another implementation of Iceberg reads the tables back equal, from a directory and from S3.

Method: a real target writes, to SeaweedFS for S3. ClickHouse reads, in a process of its own.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import replace

import pytest

from tests.support.s3_server import BUCKET, s3_server
from tests.support.waiting import until
from tests.unit.warehouse.iceberg.tables import (
    CAUGHT_UP,
    DATABASE,
    EVERY_KIND,
    EVERY_VALUE,
    batch,
    describe,
    state,
    table,
)
from warehouse.iceberg.target import IcebergTarget
from warehouse.model import Change, Column, Kind

pytestmark = pytest.mark.long

CHDB = "chdb-core==26.9.0"
"""ClickHouse as a library. At 540 MB it is too large for the `dev` extra."""
ITEMS = table("items", Kind.INTEGER, Kind.TEXT, Kind.TEXT)


@pytest.fixture(scope="module")
def clickhouse(tmp_path_factory):
    directory = tmp_path_factory.mktemp("chdb")
    install = ["pip", "install", "--quiet", "--no-deps", "--no-compile", "--target=.", CHDB]
    subprocess.run([sys.executable, "-m", *install], cwd=directory, check=True)

    def query(text):
        program = "import chdb, sys; sys.stdout.write(str(chdb.query(sys.argv[1], sys.argv[2])))"
        command = [sys.executable, "-c", program, text, "JSONCompactStringsEachRow"]
        environment = {**os.environ, "PYTHONPATH": str(directory)}
        # It reads files below its working directory.
        output = subprocess.check_output(command, cwd=directory.parent, env=environment)
        return [tuple(json.loads(line)) for line in output.splitlines()]

    yield query
    shutil.rmtree(directory)


@pytest.fixture(params=["directory", "s3"])
def lake(request, tmp_path, monkeypatch):
    """The target's URL, and ClickHouse's table function with {} for a table's name."""
    tables = f"lake/{DATABASE}/public/{{}}"
    if request.param == "directory":
        yield f"iceberg://{tmp_path}/lake", f"icebergLocal('{tmp_path}/{tables}')"
        return
    with s3_server(tmp_path / "s3") as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        url = f"http://127.0.0.1:{server.port}/{BUCKET}/{tables}"
        function = f"icebergS3('{url}', '{server.access_key}', '{server.secret_key}')"
        yield f"iceberg://{BUCKET}/lake", function


def test_clickhouse_reads_the_same_rows(clickhouse, lake, tmp_path):
    url, function = f"{lake[0]}?interval=1", lake[1]
    rows = {n: (str(n), f"row {n}", "dropped") for n in range(10_000)}
    target = IcebergTarget(tmp_path / "own", url, "ours", DATABASE, describe, file_bytes=50_000)

    def export(change):
        with target.begin() as transaction:
            change(transaction)
            transaction.commit(state(1, ITEMS, EVERY_KIND))
        until(lambda: target.status() == CAUGHT_UP, "the export")

    def read(where="true"):
        return clickhouse(f"SELECT * FROM {function.format('items')} WHERE {where} ORDER BY c0")

    with closing(target):
        for each, content in ((ITEMS, rows.values()), (EVERY_KIND, [EVERY_VALUE])):
            with target.load(each) as add:
                add(batch(each, content))
        export(lambda transaction: [transaction.publish(x) for x in (ITEMS, EVERY_KIND)])
        assert read() == list(rows.values())

        key, text, _ = ITEMS.columns
        narrower = replace(ITEMS, columns=(key, text))
        export(lambda transaction: transaction.alter(ITEMS, narrower))
        added = Column(id=9, name="c1", kind=Kind.TEXT)
        wider = replace(ITEMS, columns=(key, replace(text, name="label"), added))
        export(lambda transaction: transaction.alter(narrower, wider))
        rows = {n: (*row[:2], "ᴺᵁᴸᴸ") for n, row in rows.items() if n != 9000}
        rows[5] = ("5", "changed", "added")
        changes = [Change(ITEMS.id, ("5",), rows[5]), Change(ITEMS.id, ("9000",), None)]
        export(lambda transaction: transaction.apply(wider, changes))
        assert read() == list(rows.values())
        assert read("c0 IN (5, 5000)") == [rows[5], rows[5000]]

        export(lambda transaction: transaction.truncate(wider))
        assert read() == []

    (found,) = clickhouse(f"SELECT * REPLACE (hex(c8) AS c8) FROM {function.format('kinds')}")
    printed = {1: "true", 4: "1e300", 8: "00FF", 12: EVERY_VALUE[12][:-3], 16: "[1,NULL,3]"}
    assert found == tuple(printed.get(n, value) for n, value in enumerate(EVERY_VALUE))
