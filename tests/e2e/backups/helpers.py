"""Helpers for tests of backups on a local fleet."""

from __future__ import annotations

import json
import tempfile
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from boreal.client.backups import restore_spec
from boreal.local.cluster import directory_of
from tests.support.command import run_boreal
from tests.support.waiting import until


@contextmanager
def archive_directory():
    """An empty directory outside every data directory."""
    with tempfile.TemporaryDirectory(prefix="boreal-archive-", dir="/var/tmp") as directory:
        yield Path(directory)


def cluster_of(fleet, name):
    """Another cluster of the fleet, for `query`, `connect` and `entry`."""
    return type(fleet)(directory_of(fleet.directory, name))


def now_us():
    """The present time, as windows have it."""
    return time.time_ns() // 1000


def time_text(unix_us):
    """A time as `--to` takes it."""
    return (datetime.fromtimestamp(0, UTC) + timedelta(microseconds=unix_us)).isoformat()


def windows(fleet, name=""):
    """What the archive can restore of a cluster or snapshot, as the control plane knows it."""
    return list(fleet.catalog(lambda catalog: catalog.get(name)).state.backup.windows)


def await_restorable(fleet, unix_us=None, name=""):
    """Wait until the backup reaches `unix_us`, by default the present; return that time.

    Call it once before a test takes its times: a backup begins only with its first base image.
    """
    unix_us = unix_us or now_us()
    until(
        lambda: any(each.to_unix_us >= unix_us for each in windows(fleet, name)),
        f"the backup of {name or 'main'} to reach {time_text(unix_us)}",
    )
    return unix_us


def run_command(fleet, verb, *arguments, **variables):
    """Run a `boreal` command that may fail, with further environment variables."""
    where = f"--data-dir={fleet.directory}"
    return run_boreal(verb, where, *arguments, variables=variables, merged=True)


def refused(fleet, *arguments, code=2):
    """The output of a command that must fail with `code`."""
    done = run_command(fleet, *arguments)
    assert done.returncode == code, done.stdout
    return done.stdout


def backups_named(fleet, name, *options):
    """The entries of `boreal backups --json` with this name."""
    backups = json.loads(fleet.boreal("backups", "--json", *options))["backups"]
    return [each for each in backups if each["name"] == name]


def begin_restore(fleet, backup, name, url=""):
    """Create the entry of a restore without instances, and do not wait for it."""
    spec = restore_spec(backup, name, url=url)
    fleet.catalog(lambda catalog: catalog.create(spec))


def state_of(fleet, name):
    return fleet.catalog(lambda catalog: catalog.get(name)).state


def with_password(dsn, former, new):
    assert former in dsn
    return dsn.replace(former, new)
