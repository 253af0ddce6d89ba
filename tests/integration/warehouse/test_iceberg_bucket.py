"""Goal: an Iceberg target claims a folder that the S3 console made, but none that has a file.

Method: a real moto on loopback, which lists the console's empty objects as S3 does.
"""

from contextlib import closing

import pytest

from boreal.archive.url import parse_url
from boreal.local.ports import free_ports
from tests.support.moto import moto
from tests.support.s3_server import S3Server
from warehouse.iceberg.store import NotOurs, TableStore


def test_folders_do_not_count_as_files(monkeypatch):
    server = S3Server(free_ports(1)[0], "key", "secret")
    for name, value in server.environment.items():
        monkeypatch.setenv(name, value)
    with (
        moto(server.port),
        closing(server.client()) as s3,
        closing(TableStore(parse_url("s3://lake/shop"), "orders")) as store,
    ):
        s3.create_bucket(Bucket="lake")
        for folder in ("shop/", "shop/postgres/", "shop/.boreal/"):
            s3.put_object(Bucket="lake", Key=folder)
        s3.put_object(Bucket="lake", Key="shop/postgres/notes.txt", Body=b"keep")
        with pytest.raises(NotOurs, match="not empty"):
            store.claim()
        s3.delete_object(Bucket="lake", Key="shop/postgres/notes.txt")
        assert store.claim()
        assert store.names("postgres") == []
