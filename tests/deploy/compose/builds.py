"""An image with further engine builds, as ENGINE_VERSIONS makes one, but without a network."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.docker_engine import docker
from tests.support.engine_builds import BROKEN, OLDER, fake_build, older_build

_BUILDS = "/opt/boreal/builds/postgres"


@contextmanager
def with_builds(image):
    """The name of a copy of `image` that also has `OLDER` and `BROKEN`."""
    name = f"boreal:builds-{os.getpid()}"
    with tempfile.TemporaryDirectory() as context:
        shutil.copytree(older_build(), Path(context, "builds", OLDER), symlinks=True)
        fake_build(Path(context, "builds", BROKEN), BROKEN, Path(_BUILDS, OLDER))
        Path(context, "Dockerfile").write_text(
            f"FROM {image}\nUSER root\nCOPY builds {_BUILDS}\n"
            f"RUN python3 -m boreal.local.install_builds /opt/boreal/engine {OLDER} {BROKEN}\n"
            "USER 10001:10001\n"
        )
        docker("build", "--force-rm", "--network=none", f"--tag={name}", context)
    try:
        yield name
    finally:
        docker("rmi", name, check=False)
