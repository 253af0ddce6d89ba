"""Goal: dumps and base backups of older and newer versions of PostgreSQL are imported exactly.

Method: as for version 16, with servers from the system or conda-forge. BOREAL_IMPORT_MB sets the
size of the pgbench tables that are added.
"""

from __future__ import annotations

import os
import shutil

import pytest

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.system.accounts import Account
from data_import.postgres.programs import home_of
from tests.e2e.imports.postgres_files import DATABASE, assert_imports, client, fill
from tests.support.stock_postgres import stock_postgres

pytestmark = pytest.mark.long

_MB_PER_SCALE = 15
SCALE = int(os.environ.get("BOREAL_IMPORT_MB", "0")) // _MB_PER_SCALE


@pytest.fixture(scope="module", params=[13, 15, 18])
def server(request):
    binaries = PostgresBinaries(home=home_of(request.param), account=Account.unprivileged())
    with stock_postgres(binaries=binaries) as running:
        fill(running)
        if SCALE:
            client(running, "pgbench", "--initialize", "--quiet", f"--scale={SCALE}", DATABASE)
        yield running


@pytest.fixture
def path(tmp_path):
    yield tmp_path / "files"
    shutil.rmtree(tmp_path)


def test_a_dump(fleet, name, server, path):
    has_statistics = b"--statistics" in client(server, "pg_dump", "--help")
    options = ["--statistics"] if has_statistics else []
    client(server, "pg_dump", "--format=directory", f"--file={path}", *options, DATABASE)
    assert_imports(fleet, name, server, path)


def test_a_base_backup(fleet, name, server, path):
    client(server, "pg_basebackup", "--checkpoint=fast", "--no-sync", f"--pgdata={path}")
    assert_imports(fleet, name, server, path)
