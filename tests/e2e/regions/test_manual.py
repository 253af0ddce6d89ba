"""Goal: docs/global.md takes a new user from nothing to a region failover in ten commands.

Method: its first block is run by a shell as it stands, in another directory than /tmp.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.regions import RegionalCluster

pytestmark = pytest.mark.regions
MANUAL = Path(__file__).parents[3] / "docs" / "global.md"


@pytest.fixture
def directory():
    made = Path(tempfile.mkdtemp(prefix="boreal-manual-", dir="/var/tmp"))
    made.chmod(0o755)
    yield made
    for fleet in made.iterdir():
        RegionalCluster(fleet).boreal("down")
    shutil.rmtree(made)


def test_the_commands_work_in_their_order(directory):
    script = re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[0]
    assert len([line for line in script.splitlines() if line]) <= 10
    done = subprocess.run(
        ["bash", "-e", "-c", script.replace("/tmp/", f"{directory}/")],
        env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Later commits may be missing" in done.stdout
    east, west = RegionalCluster(directory / "east"), RegionalCluster(directory / "west")
    assert east.entry().state.membership.primary
    east.query("insert into orders values (3)")
    assert west.query("select id from orders order by id", west.global_dsn) == [(1,), (2,), (3,)]
