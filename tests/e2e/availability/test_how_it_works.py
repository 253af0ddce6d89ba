"""Goal: the commands of docs/how-it-works.md print what the page shows.

Method: they run in one shell, on a new cluster. Only LSNs, transaction IDs and times may differ.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from tests.e2e.local import local_cluster
from tests.support.manual import run_page
from tests.support.waiting import TIMEOUT_S

VARYING = r"\b0/[0-9A-F]+|tx: +\d+|COMMIT .*"


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_commit_a_page_read_and_a_failover_happen_as_the_page_says():
    with local_cluster() as cluster:
        programs = (Path(sys.executable).parent, cluster.engine.home / "bin")
        variables = {
            "BOREAL_DATA_DIR": str(cluster.directory),
            "PATH": os.pathsep.join((*map(str, programs), os.environ["PATH"])),
        }
        run_page("how-it-works.md", varying=VARYING, env=os.environ | variables, timeout=TIMEOUT_S)
        assert cluster.writer_name() == "db-2"
