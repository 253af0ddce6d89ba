"""An image with further engine builds, as ENGINE_VERSIONS makes one, but without a network."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

from boreal.engines.postgres.installation import of_version
from tests.deploy.docker_engine import docker
from tests.support.engine_builds import BROKEN, OLDER, fake_build

_BUILDS = "/opt/boreal/builds/postgres"


@contextmanager
def with_builds(image, version=OLDER):
    """The name of a copy of `image` that also has that version of PostgreSQL, and `BROKEN`."""
    name = f"boreal:builds-{os.getpid()}"
    with tempfile.TemporaryDirectory() as context:
        shutil.copytree(of_version(version).home, Path(context, "builds", version), symlinks=True)
        fake_build(Path(context, "builds", BROKEN), BROKEN, Path(_BUILDS, version))
        Path(context, "Dockerfile").write_text(
            f"FROM {image}\nUSER root\nCOPY builds {_BUILDS}\n"
            f"RUN python3 -m boreal.local.install_builds /opt/boreal/engine {version} {BROKEN}\n"
            "USER 10001:10001\n"
        )
        docker("build", "--force-rm", "--network=none", f"--tag={name}", context)
    try:
        yield name
    finally:
        docker("rmi", name, check=False)
