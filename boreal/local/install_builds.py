"""`python -m boreal.local.install_builds`: adds engine builds to the container image."""

from __future__ import annotations

import shutil
from pathlib import Path

import click

from boreal.engines import MYSQL, POSTGRES, majors
from boreal.engines.downloads import image_builds, image_home
from boreal.engines.mysql import installation as mysql
from boreal.engines.postgres import build_choices
from boreal.engines.postgres import installation as postgres
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.versions import check_major, check_tested, is_version, version_of
from boreal.errors import BadUsage
from boreal.local.builds import BUNDLED_VERSIONS, engine_of
from boreal.system.cached_files import ensure_link


def download(version: str, builds: Path, *, allow_untested: bool) -> Path | None:
    """Download a build into `builds` unless it is there, and return its directory; None for a
    version that every image has. Raises BadUsage.
    """
    if not is_version(version):
        raise BadUsage(f"{version!r} is no version such as 16.13; separate versions by spaces")
    engine = engine_of(version)
    check_major(engine, version, exact=True)
    if not allow_untested:
        check_tested(engine, version)
    if version in {BUNDLED_VERSIONS[engine], majors.DEFAULT.bundled}:
        return None
    home = builds / engine / version
    (mysql if engine == MYSQL else postgres).download(home, version)
    return home


def _adopt(home: Path, engine_dir: Path, allowed: tuple[str, ...], *, allow_untested: bool) -> None:
    """Register a PostgreSQL installation as one of the container image's builds, under its version,
    and make it the default for its major version.
    """
    version = version_of(postgres.locate(home).version)
    if not allow_untested:
        check_tested(POSTGRES, version)
    ensure_link(image_home(POSTGRES, version), home.absolute())
    build_choices.set_default(image_builds(), version)
    build_choices.allow_extensions(image_builds(), version, allowed)
    find_binaries(engine_dir, version)


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.argument("versions", nargs=-1)
@click.option("--allow-untested-version", is_flag=True, help="Also newer ones than were tested.")
@click.option(
    "--download-only",
    is_flag=True,
    help="Before the image's build: download into DIRECTORY, and delete other versions there.",
)
@click.option(
    "--system",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="Also the PostgreSQL in this directory, as the default of its major version.",
)
@click.option(
    "--allow-extension",
    multiple=True,
    help="Allow the master user to create this extension of the --system build.",
)
def main(
    directory: Path,
    versions: tuple[str, ...],
    allow_untested_version: bool,
    download_only: bool,
    system: Path | None,
    allow_extension: tuple[str, ...],
) -> None:
    """Install conda-forge's builds of VERSIONS, for instances whose --engine-dir is DIRECTORY."""
    builds = directory.absolute() if download_only else image_builds()
    try:
        homes = [download(each, builds, allow_untested=allow_untested_version) for each in versions]
        if download_only:
            for other in {*filter(Path.is_dir, builds.glob("*/*"))} - {*homes}:
                shutil.rmtree(other)
            return
        for version, home in zip(versions, homes, strict=True):
            if home and engine_of(version) != MYSQL:
                find_binaries(directory, version)  # the directory is read-only at run time
        if system:
            _adopt(system, directory, allow_extension, allow_untested=allow_untested_version)
    except BadUsage as error:
        raise click.ClickException(error.message) from None


if __name__ == "__main__":
    main()
