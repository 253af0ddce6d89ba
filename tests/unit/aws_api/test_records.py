"""Goal: the record store is durable and private, and secrets keep their versions in order.

Method: the real file, opened again.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from aws_api.records import Private, Records, Secret
from aws_api.secrets import store
from aws_api.secrets.store import CURRENT, PREVIOUS
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage


def test_records_survive_a_restart(tmp_path: Path) -> None:
    path = tmp_path / "aws" / "records.sqlite"
    records = Records(path)
    kept = Private(name="kept", password="pending")
    records.put(kept)
    records.put(Private(name="gone"))
    records.drop(Private(name="gone"))
    records.close()
    again = Records(path)
    assert again.every(Private) == [kept]
    assert again.get(Private, "gone") is None
    assert path.stat().st_mode & 0o077 == 0
    again.close()


def test_a_file_of_a_later_version_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "records.sqlite"
    with sqlite3.connect(path) as file:
        file.execute("pragma user_version = 99")
    file.close()
    with pytest.raises(BadUsage, match="format 99"):
        Records(path)


def test_one_version_of_a_secret_is_current_and_one_previous() -> None:
    secret = store.new("us-west-2", "mine", now=0.0)
    for n in range(30):
        secret = store.with_value(secret, f"value {n}", now=float(n), token=f"version-{n:02}")
    assert store.current(secret, CURRENT) == "version-29"
    assert store.current(secret, PREVIOUS) == "version-28"
    assert sum(bool(each["stages"]) for each in secret.versions.values()) == 2
    assert len(secret.versions) < 30
    assert store.with_value(secret, "value 29", now=99.0, token="version-29") == secret
    with pytest.raises(AwsError, match="already in use"):
        store.with_value(secret, "other", now=99.0, token="version-29")


def test_a_secret_is_found_by_name_and_arn(tmp_path: Path) -> None:
    records = Records(tmp_path / "records.sqlite")
    secret = store.new("us-west-2", "my-secret", now=0.0)
    records.put(secret)
    for given in ("my-secret", secret.arn, secret.arn.rpartition("-")[0]):
        assert store.find(records, given) == secret
    with pytest.raises(AwsError, match="can't find"):
        store.find(records, "other")
    assert records.every(Secret) == [secret]
    records.close()
