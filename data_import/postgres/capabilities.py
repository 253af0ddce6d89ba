"""The extensions, locales and version that a new cluster's instances will have."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Self

from boreal.client.control import Place
from boreal.engines import POSTGRES, locales, majors
from boreal.engines.postgres import extensions
from boreal.engines.postgres.build_choices import allowed_extensions
from boreal.engines.postgres.installation import obtain, of_version
from boreal.local.builds import installation_for
from boreal.local.cluster import ClusterConfig

_EVERYWHERE = re.compile(r"C|POSIX|C\.utf-?8", re.IGNORECASE)
_IN_IMAGE = re.compile(r"en_US\.(?i:utf-?8)")
_TRUSTED = re.compile(
    r"^\s*(trusted\s*=\s*'?(true|on)|superuser\s*=\s*'?(false|off))", re.MULTILINE
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Capabilities:
    """What a new cluster's instances will support.

    Remote ones are assumed to run Boreal's image.
    """

    extensions: frozenset[str]
    """The names of the extensions that the master user may create."""
    icu: bool
    is_local: bool
    major: majors.Major = majors.ORIGINAL

    @classmethod
    def of(cls, place: Place, major: majors.Major) -> Self:
        """Inspect the fleet's installation of that major version."""
        local = place if isinstance(place, ClusterConfig) else None
        if local:
            name = installation_for(local, POSTGRES, majors.stored(major))
            installed = obtain(name, local.fleet.engine_dir)
        else:
            installed = of_version(major.bundled)
        policies = extensions.policies(
            allowed_extensions(local.fleet.engine_dir, installed) if local else ()
        )
        controls = (installed.home / installed.share / "extension").glob("*.control")
        trusted = {
            path.stem
            for path in controls
            if _TRUSTED.search(extensions.control_file(path.stem, path.read_text(), policies))
        }
        return cls(
            extensions=frozenset({*trusted, "vector"}),
            icu=b"ucol_open" in (installed.home / "bin" / "postgres").read_bytes(),
            is_local=local is not None,
            major=major,
        )

    def has_locale(self, name: str) -> bool:
        """Whether the instances' C library has the locale `name`."""
        if _EVERYWHERE.fullmatch(name):
            return True
        return bool(locales.encoding_of(name) if self.is_local else _IN_IMAGE.fullmatch(name))
