"""Boreal's image, built once for all tests by `make wheels image`.

BOREAL_TEST_IMAGE names an image to test instead, such as that of an earlier `make image`.
"""

from __future__ import annotations

import os
import platform
import shutil
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from boreal.engines.majors import DEFAULT
from boreal.engines.mysql import installation as mysql
from boreal.engines.postgres import installation as postgres
from tests.deploy.bare_host import search_path
from tests.deploy.docker_engine import docker, need_base_image, run
from tests.support.wheels import BUILT_LIBRARIES

REPOSITORY = Path(__file__).parents[2]
_WHEELS = REPOSITORY / "deploy" / "wheels"
_BUILD_S = 1500.0
_IMAGE_GLIBC = (2, 36)
"""Debian 12's. A library that was linked with a newer one may not load in the image."""


def make_command(*arguments: str, system: str = "") -> list[str]:
    """`make` for a container target, on a `bare_host` with that operating system's name."""
    # The ARGS of the `make` that runs the tests would be inherited.
    make = ("make", "-C", str(REPOSITORY), "VENV=/no-venv", "ARGS=")
    return ["/usr/bin/env", f"PATH={search_path(system)}", *make, *arguments]


@contextmanager
def built_image(*, compiling: bool) -> Iterator[str]:
    """The image's name. An image that was built here is removed with its layers afterwards.

    Without `compiling`, it gets the C libraries of `make setup`, if it can load them.
    """
    if given := os.environ.get("BOREAL_TEST_IMAGE"):
        yield given
        return
    name, before = f"boreal:test-{os.getpid()}", _build_stages()
    try:
        with ThreadPoolExecutor(1) as background, ExitStack() as stack:
            base = background.submit(need_base_image)  # both wait for the network and the disk
            stack.enter_context(_downloads())
            reuses = not compiling and _host_glibc() <= _IMAGE_GLIBC
            options = [stack.enter_context(_built_libraries())] if reuses else []
            base.result()
            print(run(make_command("image", f"IMAGE={name}", *options), timeout_s=_BUILD_S))
        yield name
    finally:
        docker("rmi", name, check=False)
        for stage in _build_stages() - before:
            docker("rmi", stage, check=False)


@contextmanager
def _downloads() -> Iterator[None]:
    """Fill deploy/wheels, so that the build needs no network. What it lacked is removed again."""
    engines = {
        "postgresql": postgres.bundled(),
        "postgresql-17": postgres.of_version(DEFAULT.bundled),
        "mysql": mysql.obtain(mysql.BUNDLED),
    }
    with ExitStack() as added:
        for name, cached in engines.items():
            if not (_WHEELS / name).exists():
                added.callback(shutil.rmtree, _WHEELS / name)
                shutil.copytree(cached.home, _WHEELS / name, symlinks=True)
        if not (_WHEELS / "build-inputs").exists():
            added.callback(shutil.rmtree, _WHEELS / "build-inputs", ignore_errors=True)
        if not any(_WHEELS.glob("*.whl")):
            added.callback(_remove_wheels)
        if not (marker := _WHEELS / "platform").exists():
            added.callback(marker.unlink, missing_ok=True)
        if sys.version_info[:2] == (3, 14):  # the image's
            installed = (f"VENV={Path(sys.executable).parents[1]}", "--old-file=setup")
            run(["make", "-C", str(REPOSITORY), *installed, "wheels"], timeout_s=_BUILD_S)
        else:  # the build asks PyPI, but uses the engines and the libraries
            marker.write_text(f"{platform.system()} {platform.machine()}\n")
        yield


@contextmanager
def _built_libraries() -> Iterator[str]:
    """Copy the libraries into the build's context, and give make's argument that selects them."""
    copy = shutil.copytree(BUILT_LIBRARIES, _WHEELS / f"libraries-{os.getpid()}")
    try:
        yield f"BUILD_ARGS=--build-arg BOREAL_BUILT_LIBRARIES=/wheels/{copy.name}"
    finally:
        shutil.rmtree(copy)


def _host_glibc() -> tuple[int, ...]:
    return tuple(map(int, platform.libc_ver()[1].split(".")))


def _remove_wheels() -> None:
    for wheel in _WHEELS.glob("*.whl"):
        wheel.unlink()


def _build_stages() -> set[str]:
    return set(docker("images", "--quiet", "--filter=dangling=true").split())
