"""Goal: the answers of docs/exercises.md are what its commands print.

Method: they run in one shell, on a new cluster. Only the size of the WAL may differ, by a little.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from tests.e2e.local import local_cluster
from tests.support.manual import run_page
from tests.support.waiting import TIMEOUT_S

# PostgreSQL adds records of its own at any time. Below 48 KiB, the page's factor of 100 holds.
VARYING = r"log: 4[2-7] KiB"


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_the_exercises_have_the_answers_that_the_page_gives():
    with local_cluster("--setting=autovacuum=off") as cluster:
        variables = {
            "BOREAL_DATA_DIR": str(cluster.directory),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        }
        run_page("exercises.md", varying=VARYING, env=os.environ | variables, timeout=TIMEOUT_S)
