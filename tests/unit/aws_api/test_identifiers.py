"""Goal: every valid identifier has its own valid name in the catalog.

Method: identifiers at the edges of what is allowed.
"""

from __future__ import annotations

import pytest

from aws_api import names
from aws_api.rds import options
from aws_api.wire.errors import AwsError
from boreal.names import check_name


@pytest.mark.parametrize("given", ["a", "Prod-App", "a" * 63, "a-" * 31 + "b"])
def test_each_names_a_cluster(given: str) -> None:
    name = names.new_identifier("DBClusterIdentifier", given)
    assert name == given.lower()
    check_name(names.catalog_name(name))


@pytest.mark.parametrize("given", ["", "1a", "a--b", "a-", "a_b", "ä", "a" * 64, "../a", "a b"])
def test_others_are_refused(given: str) -> None:
    with pytest.raises(AwsError, match="not a valid identifier"):
        names.new_identifier("DBClusterIdentifier", given)


def test_long_ones_differ() -> None:
    alike = ["a" * 40 + end for end in ("-1", "-2", "")]
    assert len({names.catalog_name(each) for each in alike}) == len(alike)


def test_no_parameter_is_silently_ignored() -> None:
    kept = options.accept(
        {"BackupRetentionPeriod": 3, "EngineMode": "provisioned", "Port": 5432},
        options.CLUSTER,
        {"Port"},
    )
    assert kept == {"BackupRetentionPeriod": 3}
    for refused in ({"Domain": "d"}, {"EngineMode": "serverless"}, {"MultiAZ": True}):
        with pytest.raises(AwsError, match="Boreal"):
            options.accept(refused, options.CLUSTER, ())
