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

from tests.e2e.zero_etl.command import rows, run, status
from tests.e2e.zero_etl.replicated import emptied
from tests.support.waiting import TIMEOUT_S, until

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
def started(fleet):
    """The fleet after the manual's first five commands."""
    commands = blocks("sh")[0].splitlines()
    assert (len(commands), commands[:2]) == (6, ["make up", "source .venv/bin/activate"])
    assert "there is no integration" in run(fleet, "integration status").stdout
    assert fleet.status()["warehouse"] is None
    assert not fleet.config.fleet.warehouses
    shell(fleet, "\n".join(commands[2:5]))
    yield fleet
    run(fleet, "integration drop", "main", "--yes")
    emptied(fleet)


def arrives(fleet):
    fleet.query("insert into orders (city, amount) values ('Pune', 1)")
    expected = [list(fleet.query(COUNT)[0])]
    until(lambda: rows(fleet, COUNT, "--database=main") == expected, "the new row")


@pytest.mark.long
def test_the_sixth_command_shows_the_aggregate(started):
    query = blocks("sh")[0].splitlines()[5]
    until(lambda: shell(started, query) == blocks("text")[0], "the rows to arrive")


@pytest.mark.long
def test_status_and_prometheus_know_it(started):
    found = started.status()["warehouse"]
    assert (found["process"], found["pid"]) == ("running", started.pid("warehouse"))
    targets = json.loads((started.directory / "prometheus-targets.json").read_text())
    by_name = {each["labels"]["instance"]: each["targets"] for each in targets}
    assert by_name["warehouse"] == [found["metrics"]]


@pytest.mark.long
def test_it_comes_back_after_a_kill(started):
    assert "comes back by itself" in started.boreal("kill", "warehouse")
    arrives(started)


@pytest.mark.long
def test_the_aws_cli_does_the_same(started):
    setup, query = blocks("sh")[1].split("\n\n")
    # The AWS CLI 1 ignores the variable for some services.
    pinned = 'aws() { command aws --endpoint-url "$AWS_ENDPOINT_URL" "$@"; }\n'
    shell(started, pinned + setup)
    until(lambda: status(started, "shop")["status"] == "active", "the first copy")
    start, describe, result = query.replace("\\\n", "").splitlines()
    script = [setup.splitlines()[0], start, f"until {describe.split('#')[0]} | grep -q FINISHED"]
    printed = shell(started, pinned + "\n".join([*script, "do :; done", result]))
    assert json.loads(printed)["Records"] == [[{"longValue": started.query(COUNT)[0][0]}]]
    run(started, "integration drop", "shop", "--yes")


@pytest.mark.long
def test_status_answers_while_it_is_paused(started):
    started.boreal("pause", "warehouse")
    try:
        found = status(started, "main")
    finally:
        started.boreal("resume", "warehouse")
    assert (found["cluster"], found["lag_ms"], bool(found["unavailable"])) == ("main", None, True)
    arrives(started)


@pytest.mark.long
def test_a_new_limit_restarts_it(started):
    run(started, "warehouse limits", "memory_mib=1", exit_code=2)
    run(started, "warehouse limits", "statement_timeout_s=88")
    assert "--statement-timeout-s=88" in (started.directory / "run" / "warehouse.json").read_text()
    arrives(started)


@pytest.mark.long
def test_its_limits_outlast_down_and_up(started):
    run(started, "warehouse limits", "statement_timeout_s=77")
    assert "stopped warehouse" in started.boreal("down")
    started.up()
    assert "--statement-timeout-s=77" in (started.directory / "run" / "warehouse.json").read_text()
    arrives(started)
