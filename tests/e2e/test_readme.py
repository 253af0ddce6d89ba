"""Goal: the README's commands work in the order written, on a new cluster.

Method: its second console block is run by a shell, as it stands, against a cluster of its own.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.local import local_cluster

README = Path(__file__).parents[2] / "README.md"


@pytest.mark.long
def test_the_commands_work_in_their_order(tmp_path):
    block = re.findall(r"```console\n(.*?)```", README.read_text(), re.DOTALL)[1]
    script = "\n".join(line.removeprefix("$ ") for line in block.splitlines())
    (tmp_path / ".venv").symlink_to(sys.prefix)
    with local_cluster() as cluster:
        done = subprocess.run(
            ["bash", "-e", "-c", script],
            cwd=tmp_path,
            env={
                **os.environ,
                "BOREAL_DATA_DIR": str(cluster.directory),
                "AWS_EC2_METADATA_DISABLED": "true",
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert '"DBClusterIdentifier": "main"' in done.stdout
        listed = json.loads(cluster.boreal("clusters", "--json"))
        assert {each["name"] for each in listed} == {"main", "dev"}
        assert cluster.query("select id from orders") == [(42,)]
