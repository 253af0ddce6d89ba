"""Goal: data directories from one template share no identity or password.

Method: a few of each engine from a scratch cache, which the first fills. Their files are read.
"""

import asyncio
import re
import tempfile
from pathlib import Path

import pytest

from boreal.types import InstanceName
from compute_node.config import ComputeConfig
from compute_node.engines.mysql import bootstrap
from compute_node.engines.mysql.server.configuration import data_directory
from compute_node.engines.postgres.bundles.create_volume import make_cluster
from compute_node.engines.templates import zstd
from tests.support.mysql_server import mysql_binaries
from tests.support.stock_postgres import laid_out


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory(prefix="boreal-initdb-") as directory:
        Path(directory).chmod(0o755)
        yield Path(directory)


def config_in(home, name):
    (home / name).mkdir()
    return ComputeConfig(
        name=InstanceName("db-1"),
        data_dir=home / name,
        engine_dir=home / "engine",
        host="",
        control="",
        port=0,
        postgres_port=0,
        master_password=f"password of {name}",
    )


def cached(home):
    (archive,) = home.glob("boreal/templates-*/*")
    return zstd.decompress(archive.read_bytes())


def test_postgres(home, use_cache):
    binaries = laid_out()
    use_cache(home)
    # Two are copies: one that kept the template's identity would still differ from the first.
    made = [make_cluster(config_in(home, name), binaries) for name in ("one", "two", "three")]
    controls = [binaries.run("pg_controldata", str(each.path)) for each in made]
    assert len({re.search(r"nonce: +(\w+)", text)[1] for text in controls}) == 3
    assert len({each.system_identifier for each in made}) == 3
    secret = re.compile(rb"SCRAM-SHA-256\$4096:[\w+/=$:]+")
    roles = [secret.findall((each.path / "global/1260").read_bytes()) for each in made]
    assert all(roles)
    assert not set(roles[0]) & set(roles[1])
    assert not secret.search(cached(home))
    assert all(len(each.wal) < 1024 * 1024 for each in made)


def test_mysql(home, use_cache):
    binaries = mysql_binaries()
    use_cache(home)
    configs = [config_in(home, name) for name in ("one", "two")]
    for config in configs:
        asyncio.run(bootstrap.initialize(config, binaries))
    # A salt and a digest. The header of a redo block, which has NULs, may split the locked
    # accounts' placeholder at any byte.
    secret = re.compile(rb"\$A\$005\$(?!THISISACOMBINATION)[\x01-\x7f]{20}[./0-9A-Za-z]{43}")
    users = [secret.findall((data_directory(each) / "mysql.ibd").read_bytes()) for each in configs]
    assert all(users)
    assert not set(users[0]) & set(users[1])
    assert not secret.search(cached(home))
    assert b"PRIVATE KEY" not in cached(home)
    assert b"server-uuid" not in cached(home)
