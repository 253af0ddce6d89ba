"""Goal: docs/zero-etl.md takes a new user from nothing to a live aggregate in six commands, and
the process that they start is then managed like the fleet's others.

Method: a shell runs the manual's blocks as they stand, on a fleet that has had no warehouse. The
later tests kill, pause and restart that fleet's warehouse.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.local import local_cluster
from tests.e2e.zero_etl.command import rows, run, status
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.zero_etl
MANUAL = (Path(__file__).parents[3] / "docs" / "zero-etl.md").read_text()
COUNT = "select count(*) from orders"


def blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", MANUAL, re.DOTALL)


def shell(fleet, script):
    """What it printed."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-ec", script],
        env={**os.environ, "PATH": path, "BOREAL_DATA_DIR": str(fleet.directory)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def own():
    """A fleet after the manual's first five commands."""
    commands = blocks("sh")[0].splitlines()
    assert (len(commands), commands[:2]) == (6, ["make up", "source .venv/bin/activate"])
    with local_cluster("--readers=0") as fleet:
        assert "there is no integration" in run(fleet, "integration status").stdout
        assert fleet.status()["warehouse"] is None
        assert "warehouse" not in (fleet.directory / "cluster.json").read_text()
        shell(fleet, "\n".join(commands[2:5]))
        yield fleet


def arrives(fleet):
    fleet.query("insert into orders (city, amount) values ('Pune', 1)")
    expected = [list(fleet.query(COUNT)[0])]
    until(lambda: rows(fleet, COUNT, "--database=main") == expected, "the new row")


def test_the_sixth_command_shows_the_aggregate(own):
    query = blocks("sh")[0].splitlines()[5]
    until(lambda: shell(own, query) == blocks("text")[0], "the rows to arrive")


def test_status_and_prometheus_know_it(own):
    found = own.status()["warehouse"]
    assert (found["process"], found["pid"]) == ("running", own.pid("warehouse"))
    targets = json.loads((own.directory / "prometheus-targets.json").read_text())
    by_name = {each["labels"]["instance"]: each["targets"] for each in targets}
    assert by_name["warehouse"] == [found["metrics"]]


def test_it_comes_back_after_a_kill(own):
    assert "comes back by itself" in own.boreal("kill", "warehouse")
    arrives(own)


@pytest.mark.long
def test_the_aws_cli_does_the_same(own):
    setup, query = blocks("sh")[1].split("\n\n")
    # The AWS CLI 1 ignores the variable for some services.
    pinned = 'aws() { command aws --endpoint-url "$AWS_ENDPOINT_URL" "$@"; }\n'
    shell(own, pinned + setup)
    until(lambda: status(own, "shop")["status"] == "active", "the first copy")
    start, describe, result = query.replace("\\\n", "").splitlines()
    script = [setup.splitlines()[0], start, f"until {describe.split('#')[0]} | grep -q FINISHED"]
    printed = shell(own, pinned + "\n".join([*script, "do :; done", result]))
    assert json.loads(printed)["Records"] == [[{"longValue": own.query(COUNT)[0][0]}]]
    run(own, "integration drop", "shop", "--yes")


@pytest.mark.long
def test_status_answers_while_it_is_paused(own):
    own.boreal("pause", "warehouse")
    try:
        found = status(own, "main")
    finally:
        own.boreal("resume", "warehouse")
    assert (found["cluster"], found["lag_ms"], bool(found["unavailable"])) == ("main", None, True)
    arrives(own)


@pytest.mark.long
def test_its_limits_outlast_down_and_up(own):
    run(own, "warehouse limits", "memory_mib=1", exit_code=2)
    run(own, "warehouse limits", "statement_timeout_s=77")
    assert "stopped warehouse" in own.boreal("down")
    own.up()
    assert "--statement-timeout-s=77" in (own.directory / "run" / "warehouse.json").read_text()
    arrives(own)
