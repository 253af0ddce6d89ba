"""Exact conda packages: those locked for the bundled engines, and those of an installation.

`conda_lock.json` lists packages by platform and by the specs that were solved for them.
`boreal.local.lock_builds` writes it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Self

import rattler

LOCK_FILE = Path(__file__).with_suffix(".json")


@dataclass(frozen=True, slots=True, kw_only=True)
class Package:
    """A conda package: one file of a channel, with its hash and size."""

    path: str
    """The file's path relative to the channel, so that it fits any mirror."""
    sha256: str
    size_bytes: int

    @classmethod
    def of(cls, record: rattler.RepoDataRecord) -> Self:
        """Make a package from the solver's record of it. Raises ValueError if the channel gives no
        hash.
        """
        if record.sha256 is None:
            raise ValueError(f"the channel has no SHA-256 of {record.file_name}")
        path = f"{record.subdir}/{record.file_name}"
        return cls(path=path, sha256=record.sha256.hex(), size_bytes=record.size or 0)

    def record(self, channel: rattler.Channel) -> rattler.RepoDataRecord:
        """Convert the package into the record that rattler needs to download it and check its
        hash.
        """
        subdir, file = self.path.split("/")
        name, version, build = file.removesuffix(".conda").removesuffix(".tar.bz2").rsplit("-", 2)
        package = rattler.PackageRecord(
            name,
            version,
            rattler.BuildString(build),
            0,
            subdir,
            sha256=bytes.fromhex(self.sha256),
            size=self.size_bytes,
        )
        return rattler.RepoDataRecord(package, file, channel.base_url + self.path, channel.base_url)


def locked(specs: Sequence[str]) -> list[Package]:
    """The packages that the lock file lists for these conda specs on this machine's platform; empty
    if it lists none.
    """
    builds = json.loads(LOCK_FILE.read_bytes()).get(str(rattler.Subdir.current()), {})
    return [Package(**each) for each in builds.get(", ".join(specs), ())]


def required(specs: Sequence[str], prefix: Path) -> list[Package]:
    """The exact packages to install into `prefix`; empty if the solver has to choose.

    A damaged installation keeps its packages, because indexes depend on the version of its ICU.
    """
    present, wanted = _installed(specs, prefix), locked(specs)
    return wanted if set(present) <= set(wanted) else present


def store(builds: Mapping[tuple[str, ...], Sequence[Package]], platform: str | None = None) -> None:
    """Write a platform's packages, by their specs, to the lock file. The default platform is this
    machine's.
    """
    platforms = json.loads(LOCK_FILE.read_bytes())
    platforms[platform or str(rattler.Subdir.current())] = {
        ", ".join(specs): [asdict(each) for each in sorted(packages, key=lambda each: each.path)]
        for specs, packages in builds.items()
    }
    LOCK_FILE.write_text(json.dumps(platforms, indent=1, sort_keys=True) + "\n")


def _installed(specs: Sequence[str], prefix: Path) -> list[Package]:
    """The packages in `prefix`; none if a record is damaged, or a needed one is missing."""
    try:
        records = [json.loads(each.read_bytes()) for each in prefix.glob("conda-meta/*.json")]
        packages = [
            Package(
                path=f"{each['subdir']}/{each['fn']}",
                sha256=each["sha256"],
                size_bytes=each["size"],
            )
            for each in records
        ]
        dependencies = [spec for each in records for spec in each.get("depends", ())]
        names = {each["name"] for each in records}
    except OSError, ValueError, LookupError, TypeError:
        return []
    needed = {each.split()[0] for each in (*specs, *dependencies) if not each.startswith("__")}
    return packages if needed <= names else []
