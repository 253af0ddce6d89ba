"""The `boreal` command's verbs for zero-ETL, with their exit codes and both outputs."""

import json

from tests.support.command import run_boreal


def run(fleet, verb, *arguments, stdin="", exit_code=0):
    """`exit_code` None accepts any."""
    done = run_boreal(*verb.split(), f"--data-dir={fleet.directory}", *arguments, stdin=stdin)
    assert exit_code in (None, done.returncode), done.stdout + done.stderr
    return done


def rows(fleet, statement, *options):
    """None if the statement fails."""
    done = run(fleet, "warehouse sql", "--json", *options, statement, exit_code=None)
    return None if done.returncode else json.loads(done.stdout)["rows"]


def status(fleet, name):
    (found,) = json.loads(run(fleet, "integration status", name, "--json").stdout)
    return found
