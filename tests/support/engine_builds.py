"""Engine builds for tests of upgrades."""

from __future__ import annotations

from pathlib import Path

from boreal.engines.postgres.installation import bundled, obtain

OLDER, BROKEN = "17.9", "17.6"
"""For containers. Both are below the bundled version, so neither is ever pending."""
OLDER_MYSQL = "8.4.0"


def older_build():
    """The directory of `OLDER`, which is downloaded once."""
    return obtain(OLDER, Path()).home


def fake_build(home, version, real=None):
    """An installation that claims `version` and has every extension, but never starts."""
    real = real or bundled().home
    (home / "bin").mkdir(parents=True)
    for part in ("lib", "share"):
        (home / part).symlink_to(real / part)
    for program in (bundled().home / "bin").iterdir():
        if program.name != "postgres":
            (home / "bin" / program.name).symlink_to(real / "bin" / program.name)
    server = home / "bin" / "postgres"
    server.write_text(
        f'#!/bin/sh\n[ "$1" = --version ] && exec echo "postgres (PostgreSQL) {version}"\n'
        'echo "FATAL:  this build does not start" >&2\nexit 1\n'
    )
    server.chmod(0o755)
    return home
