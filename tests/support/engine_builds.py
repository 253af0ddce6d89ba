"""PostgreSQL builds for tests of upgrades, made from the bundled one without a download."""

from __future__ import annotations

from boreal.engines.postgres.installation import bundled


def fake_build(home, version):
    """An installation that claims `version` and has every extension, but never starts."""
    real = bundled().home
    (home / "bin").mkdir(parents=True)
    for part in ("lib", "share"):
        (home / part).symlink_to(real / part)
    for program in (real / "bin").iterdir():
        if program.name != "postgres":
            (home / "bin" / program.name).symlink_to(program)
    server = home / "bin" / "postgres"
    server.write_text(
        f'#!/bin/sh\n[ "$1" = --version ] && exec echo "postgres (PostgreSQL) {version}"\n'
        'echo "FATAL:  this build does not start" >&2\nexit 1\n'
    )
    server.chmod(0o755)
    return home
