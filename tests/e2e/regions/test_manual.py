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

from boreal_cli.lifecycle import kill_all
from tests.support.regions import RegionalCluster
from tests.support.waiting import until

pytestmark = pytest.mark.regions
MANUAL = Path(__file__).parents[3] / "docs" / "global.md"


@pytest.fixture
def directory():
    made = Path(tempfile.mkdtemp(prefix="boreal-manual-", dir="/var/tmp"))
    made.chmod(0o755)
    yield made
    for fleet in made.iterdir():
        kill_all(fleet)
        RegionalCluster(fleet).boreal("down")
    shutil.rmtree(made)


def run(command):
    return subprocess.run(
        ["bash", "-c", command],
        env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


def test_the_commands_work_in_their_order(directory):
    script = re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[0]
    commands = [line for line in script.replace("/tmp/", f"{directory}/").splitlines() if line]
    assert len(commands) <= 10
    printed = ""
    for command in commands:
        if "# read in the other region" in command:  # a person is slower than replication
            until(lambda command=command: run(command).returncode == 0, "the table to arrive")
        done = run(command)
        assert done.returncode == 0, done.stdout + done.stderr
        printed += done.stdout
    assert "Later commits may be missing" in printed
    east, west = RegionalCluster(directory / "east"), RegionalCluster(directory / "west")
    assert east.entry().state.membership.primary
    east.query("insert into orders values (3)")
    assert west.query("select id from orders order by id", west.global_dsn) == [(1,), (2,), (3,)]
