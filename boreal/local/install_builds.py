"""`python -m boreal.local.install_builds`: adds engine builds to the container image."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.engines import MYSQL
from boreal.engines.downloads import image_home
from boreal.engines.mysql import installation as mysql
from boreal.engines.postgres import installation as postgres
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.versions import check_major, check_tested, is_version
from boreal.errors import BadUsage
from boreal.local.builds import BUNDLED_VERSIONS, engine_of


def install(version: str, engine_dir: Path, *, allow_untested: bool) -> None:
    """Download a build, and write all that an instance needs to run it read-only. BadUsage."""
    if not is_version(version):
        raise BadUsage(f"{version!r} is no version such as 16.13; separate versions by spaces")
    engine = engine_of(version)
    check_major(engine, version, exact=True)
    if not allow_untested:
        check_tested(engine, version)
    if version == BUNDLED_VERSIONS[engine]:
        return
    if engine == MYSQL:
        mysql.download(image_home(engine, version), version)
    else:
        postgres.download(image_home(engine, version), version)
        find_binaries(engine_dir, version)


@click.command()
@click.argument("engine_dir", type=click.Path(path_type=Path, file_okay=False))
@click.argument("versions", nargs=-1)
@click.option("--allow-untested-version", is_flag=True, help="Also newer ones than were tested.")
def main(engine_dir: Path, versions: tuple[str, ...], allow_untested_version: bool) -> None:
    """Install conda-forge's builds of VERSIONS, for instances whose --engine-dir is ENGINE_DIR."""
    try:
        for version in versions:
            install(version, engine_dir, allow_untested=allow_untested_version)
    except BadUsage as error:
        raise click.ClickException(error.message) from None


if __name__ == "__main__":
    main()
