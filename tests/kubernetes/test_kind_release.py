"""Goal: the last release is upgraded to this checkout while clients write, and no commit is lost.

Method: the namespace is deleted, and installed from the release's image and manifests. Then
this checkout's install.sh restarts all pods.

BOREAL_TEST_RELEASED_IMAGE names an image of the release that the nodes have already; otherwise it
is built from git.
"""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from tests.deploy.docker_engine import docker, run
from tests.deploy.image import REPOSITORY
from tests.deploy.manifests import NAMESPACE
from tests.kubernetes import kind
from tests.released.test_upgrade import RELEASES
from tests.support.waiting import TIMEOUT_S, until

RELEASE = RELEASES["1.2.0"]
STORAGE = "--selector=app.kubernetes.io/component=storage"

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(3600)]


@pytest.fixture
def source(tmp_path):
    archive, source = tmp_path / "source.tar", tmp_path / "source"
    run(["git", "-C", str(REPOSITORY), "archive", f"--output={archive}", RELEASE], timeout_s=60)
    source.mkdir()
    run(["tar", "-xf", str(archive), "-C", str(source)], timeout_s=60)
    yield source
    shutil.rmtree(source)


@pytest.fixture
def released_image(dsn, source):
    if given := os.environ.get("BOREAL_TEST_RELEASED_IMAGE"):
        return given
    image, wheels = f"boreal:{RELEASE}", "deploy/wheels"
    shutil.copytree(REPOSITORY / wheels, source / wheels, symlinks=True, dirs_exist_ok=True)
    if any((source / wheels).glob("*.whl")):  # the release has other dependencies
        download = [sys.executable, REPOSITORY / "deploy/download_wheels.py", wheels]
        subprocess.run(download, cwd=source, check=True, timeout=1200)
    dockerfile = source / "deploy/Dockerfile"  # the wheels are for this checkout's Python
    dockerfile.write_text(dockerfile.read_text().replace("3.11", "3.14"))
    options = ("--force-rm", f"--tag={image}", f"--file={dockerfile}")
    docker("build", *options, str(source), timeout_s=1200)
    try:
        kind.driver("load", image)
    finally:
        docker("rmi", image)
    return image


@pytest.fixture
def released_overlay(source, released_image):
    """The tests' overlay, over the release's manifests and with its image."""
    for directory in (kind.OVERLAY, kind.SECRETS):
        if not (copy := source / directory.relative_to(REPOSITORY)).exists():
            shutil.copytree(directory, copy)
    name, _, tag = released_image.rpartition(":")
    kustomization = {
        "resources": [str(kind.OVERLAY.relative_to(REPOSITORY))],
        "images": [{"name": "boreal", "newName": name, "newTag": tag}],
    }
    (source / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
    return source


def images():
    specs = [pod["spec"] for pod in kind.objects("pods").values()]
    containers = [
        c for spec in specs for c in (*spec["containers"], *spec.get("initContainers", ()))
    ]
    return {each["image"] for each in containers if each["name"] != "etcd"}


def test_one_command_upgrades_the_last_release(dsn, released_image, released_overlay):
    kind.kubectl("delete", "namespace", NAMESPACE)
    kind.install(released_overlay)
    with ExitStack() as stack:
        mysql = stack.enter_context(kind.applied("old", {"engine": "mysql", "instances": 2}))
        dsns = {"postgres": dsn, "mysql": mysql}
        ledgers = {engine: stack.enter_context(kind.ledger(at)) for engine, at in dsns.items()}
        kind.rolled_out("statefulset/old-db")
        assert images() == {released_image}

        kind.install()
        until(lambda: images() == {kind.IMAGE}, "all pods to be replaced", 2 * TIMEOUT_S)
        kind.wait_healthy()
        until(lambda: kind.is_healthy("old", 2), "MySQL's writer and reader")

        pods = {pod["metadata"]["uid"] for pod in kind.objects("pods", STORAGE).values()}
        kind.install()  # of the same release, so nothing stops
        assert {pod["metadata"]["uid"] for pod in kind.objects("pods", STORAGE).values()} == pods
    for engine, ledger in ledgers.items():
        stall = f"longest write stall {ledger.longest_stall_s():.1f} s"
        print(f"\nupgrade, {engine}: none of {len(ledger.commits)} commits lost, {stall}")
