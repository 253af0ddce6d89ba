"""Goal: on real kubelets, with a read-only root and no egress, a minor upgrade loses no commit.

Method: the installation of kind.py under a ledger. Its image needs ENGINE_VERSIONS=16.13.
"""

import pytest

from boreal.engines.postgres.installation import BUNDLED_VERSION
from tests.kubernetes import kind
from tests.support.engine_builds import OLDER

pytestmark = pytest.mark.kubernetes


def test_main_moves_to_another_build_and_back(dsn, client):
    for version in (OLDER, BUNDLED_VERSION):
        print(kind.boreal("upgrade", f"--to={version}", "--allow-downgrade"))
        assert kind.query(dsn, "show server_version") == [(version,)]
        assert {row["postgres"]["version"] for row in kind.status()["compute"]} == {version}
        client.progress()
