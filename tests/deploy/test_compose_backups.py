"""Goal: a cluster in containers is backed up to the optional object store, and restored from it
after all of its own containers and volumes are gone.

Method: `make compose-up` with the profile `object-store`. Its image is made of conda-forge's
SeaweedFS, so no registry is needed.
"""

from __future__ import annotations

import json
import os
import re

import pytest

from tests.deploy.composed import composed_cluster
from tests.deploy.docker_engine import BASE_IMAGE, docker, run
from tests.deploy.manual import example
from tests.support.s3_server import weed_program
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800, func_only=True)]


@pytest.fixture
def store_image(image):
    name = f"boreal-object-store-{os.getpid()}"
    docker("create", f"--name={name}", BASE_IMAGE, "true")
    try:
        docker("cp", str(weed_program()), f"{name}:/usr/bin/weed")
        docker("commit", name, name)
    finally:
        docker("rm", name)
    yield name
    docker("rmi", name)


def test_a_lost_fleet_is_restored_from_the_object_store(image, store_image):
    write, _up = example("COMPOSE_PROFILES=object-store")
    # Printed instead: deploy/.env is the developer's.
    lines = run(["bash", "-c", re.sub(r">+ \S+", "", write)], timeout_s=60).splitlines()
    variables = dict(line.split("=", 1) for line in lines)
    secret = variables["BOREAL_ARCHIVE_SECRET_ACCESS_KEY"]
    with composed_cluster(
        image,
        **variables,
        BOREAL_OBJECT_STORE_IMAGE=store_image,
        BOREAL_ARCHIVE_TIMEOUT="3600",
        AWS_EC2_METADATA_DISABLED="true",
    ) as cluster:

        def backups():
            return json.loads(cluster.boreal("backups", "--json"))["backups"]

        cluster.boreal("backups", "retention", "7")
        (lost,) = until(lambda: [each for each in backups() if each["windows"]], "a window")
        cluster.query("create table kept as select generate_series(1, 1000) as n")
        assert secret not in cluster.logs()

        # Only the replicator's shutdown uploads that commit: the timeout is an hour.
        cluster.make("compose-down", timeout_s=240)
        cluster.remove_volumes(but="object-store")
        cluster.up("RUNTIME=docker")

        cluster.boreal("backups", "verify")
        printed = cluster.boreal("restore", "shop", f"--from={lost['id']}")
        port = int(re.findall(r":(\d+)/postgres", printed)[0])
        assert cluster.query("select count(*) from kept", cluster.dsn_at(port)) == [(1000,)]
