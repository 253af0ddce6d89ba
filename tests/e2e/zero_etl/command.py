"""The `boreal` command's verbs for zero-ETL, with their exit codes and both outputs."""

import json
import subprocess

from tests.e2e.local import BOREAL
from tests.support.waiting import TIMEOUT_S


def words(fleet, verb, *arguments):
    return [BOREAL, *verb.split(), f"--data-dir={fleet.directory}", *arguments]


def run(fleet, verb, *arguments, stdin="", exit_code=0):
    """`exit_code` None accepts any."""
    done = subprocess.run(
        words(fleet, verb, *arguments),
        input=stdin,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert exit_code in (None, done.returncode), done.stdout + done.stderr
    return done


def rows(fleet, statement, *options):
    """None if the statement fails."""
    done = run(fleet, "warehouse sql", "--json", *options, statement, exit_code=None)
    return None if done.returncode else json.loads(done.stdout)["rows"]


def status(fleet, name):
    (found,) = json.loads(run(fleet, "integration status", name, "--json").stdout)
    return found
