"""`make lock-engines`: locks the bundled engines to their newest packages, for this platform."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path
from typing import Final

import rattler

from boreal.engines.majors import MAJORS
from boreal.engines.mysql import installation as mysql
from boreal.engines.postgres import installation as postgres
from boreal.installation import conda, conda_lock

_POSTGRES_ICU: Final = "icu 78.*"
"""Indexes on text depend on its sort order. Users would have to rebuild them after a change."""
_OLDEST_SYSTEM: Final = {"__unix": "0", "__linux": "4.18", "__glibc": "2.17"}
"""The packages must run there, whichever machine writes the lock."""


async def _solve(cache: Path) -> dict[tuple[str, ...], list[conda_lock.Package]]:
    builds = {postgres.conda_specs(each.bundled): [_POSTGRES_ICU] for each in MAJORS.values()}
    builds[mysql.conda_specs(mysql.BUNDLED_VERSION)] = []
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in _OLDEST_SYSTEM.items()
    ]
    gateway = rattler.Gateway(cache_dir=cache, client=rattler.Client.default_client())
    solved = {}
    for specs, constraints in builds.items():
        records = await rattler.solve(
            [conda.configured_channel()],
            specs,
            gateway=gateway,
            virtual_packages=system,
            constraints=constraints,
        )
        solved[specs] = [conda_lock.Package.of(each) for each in records]
    return solved


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        try:
            conda_lock.store(asyncio.run(_solve(Path(directory))))
        except conda.DOWNLOAD_ERRORS as error:
            raise SystemExit(conda.without_credentials(str(error))) from None
