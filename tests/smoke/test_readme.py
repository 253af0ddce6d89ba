"""Goal: the README's commands work in the order written, on a new cluster.

Method: its second console block is run by a shell, as it stands, before the fleet's other tests.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

README = Path(__file__).parents[2] / "README.md"


@pytest.mark.expects("restart", "failover")
def test_the_commands_work_in_their_order(postgres, tmp_path):
    block = re.findall(r"```console\n(.*?)```", README.read_text(), re.DOTALL)[1]
    script = "\n".join(line.removeprefix("$ ") for line in block.splitlines())
    (tmp_path / ".venv").symlink_to(sys.prefix)
    done = subprocess.run(
        ["bash", "-e", "-c", script],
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
