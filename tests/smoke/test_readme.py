"""Goal: the README's commands work in the order written, on a new cluster.

Method: its second console block is run by a shell, as it stands, before the fleet's other tests.
"""

import json
import os
import subprocess
import sys

import pytest

from tests.support.manual import readme_tour


@pytest.mark.expects("restart", "failover")
def test_the_commands_work_in_their_order(postgres, tmp_path):
    (tmp_path / ".venv").symlink_to(sys.prefix)
    done = subprocess.run(
        ["bash", "-e", "-c", readme_tour()],
        cwd=tmp_path,
        env={
            **os.environ,
            "BOREAL_DATA_DIR": str(postgres.directory),
            "AWS_EC2_METADATA_DISABLED": "true",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert '"DBClusterIdentifier": "main"' in done.stdout
    listed = json.loads(postgres.boreal("clusters", "--json"))
    assert {each["name"] for each in listed} == {"main", "dev"}
    assert postgres.query("select id from orders") == [(42,)]
    postgres.boreal("drop", "dev", "--yes")
