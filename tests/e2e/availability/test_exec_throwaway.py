"""Goal: `boreal exec --throwaway` gives a program a cluster, and leaves nothing however it ends.

Method: the manual's GitHub Actions job, and programs that are interrupted or killed.
"""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
import yaml

from tests.support.command import BOREAL
from tests.support.lab.processes import is_running
from tests.support.manual import DOCS
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until

_TEST = "psql $DATABASE_URL -c 'create table t ()' && echo fleet=$BOREAL_DATA_DIR"

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def _is_gone(fleet):
    commands = (" ".join(each.info["cmdline"] or ()) for each in psutil.process_iter(["cmdline"]))
    return not Path(fleet).parent.exists() and not any(fleet in each for each in commands)


@needs("npm")
@needs("psql")
def test_the_manuals_job(tmp_path):
    """The actions are replaced by what they leave: two checkouts, and Python on PATH."""
    (text,) = re.findall(r"```yaml\n(.*?)```", (DOCS / "ci.md").read_text(), re.DOTALL)
    (job,) = yaml.safe_load(text)["jobs"].values()
    work, added = tmp_path / "work", tmp_path / "path"
    work.mkdir()
    added.touch()
    (work / "package.json").write_text(f'{{"scripts": {{"test": "{_TEST}"}}}}')
    (work / "package-lock.json").write_text('{"lockfileVersion": 3, "packages": {"": {}}}')
    inherited = {**os.environ, "RUNNER_TEMP": str(tmp_path), "GITHUB_PATH": str(added)}
    python = str(Path(sys.base_prefix) / "bin")
    for step in job["steps"]:
        if checkout := step.get("with", {}).get("path"):
            subprocess.run(["git", "clone", "-q", DOCS.parent, work / checkout], check=True)
        elif "run" in step:
            path = os.pathsep.join((*added.read_text().split(), python, os.environ["PATH"]))
            done = subprocess.run(
                ["bash", "-e", "-c", step["run"]],
                cwd=work,
                env=inherited | {"PATH": path},
                capture_output=True,
                text=True,
                check=False,
            )
            assert done.returncode == 0, done.stdout + done.stderr
    assert "CREATE TABLE" in done.stdout
    assert _is_gone(re.findall(r"^fleet=(.+)", done.stdout, re.MULTILINE)[0])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda each: each.name)
def test_a_signal_ends_the_program_and_the_cluster(number):
    program = "trap 'exit 7' INT; echo $$ $BOREAL_DATA_DIR; while :; do sleep 0.1; done"
    with subprocess.Popen(
        [BOREAL, "exec", "--throwaway", "--", "sh", "-c", program],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as boreal:
        try:
            pid, fleet = boreal.stdout.readline().split()
            assert not _is_gone(fleet)
            boreal.send_signal(number)
            code = boreal.wait(5 * TIMEOUT_S)
        finally:
            boreal.kill()
    if number == signal.SIGINT:
        assert code == 7
        assert _is_gone(fleet)
    until(lambda: _is_gone(fleet) and not is_running(int(pid)), "the clean-up")
