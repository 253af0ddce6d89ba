"""Goal: examples/compose-app passes its tests, and its init scripts decide the fleet's health."""

import os
import sys

import pytest

from tests.deploy.docker_engine import compose, docker, run
from tests.support.examples import copied
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture
def example(image):
    def run_compose(*arguments):
        command = [*compose(), f"--file={directory}/compose.yaml", *arguments]
        variables = {
            "COMPOSE_PROJECT_NAME": f"boreal-test-app-{os.getpid()}",
            "BOREAL_IMAGE": image,
        }
        return run(command, timeout_s=600, environment=variables)

    with copied("compose-app") as directory:
        try:
            yield directory, run_compose
        finally:
            run_compose("down", "--volumes", "--rmi=local")


def test_the_application_passes_also_after_a_second_start(example):
    directory, run_compose = example
    requirements = directory / "requirements.txt"  # containers here may have no network
    wanted = ["--python-version=3.14", "--only-binary=:all:", f"--requirement={requirements}"]
    run([sys.executable, "-m", "pip", "download", f"--dest={directory}", *wanted], timeout_s=300)
    requirements.write_text(f"--no-index\n--find-links .\n{requirements.read_text()}")
    for _ in range(2):
        assert "2 passed" in run_compose("run", "--rm", "-T", "app")
        run_compose("stop")
    assert run_compose("logs", "fleet").count("running /docker-entrypoint-initdb.d/") == 2


def test_a_failed_script_keeps_the_fleet_unready(example):
    directory, run_compose = example
    (directory / "init/0-wrong.sql").write_text("wrong;")
    for expected in ("0-wrong.sql failed", "0-wrong.sql did not finish"):
        run_compose("up", "--detach", "fleet")
        container = run_compose("ps", "--quiet", "fleet").strip()
        until(lambda: expected in docker("logs", container), expected)  # noqa: B023
        ask = "import urllib.request as web; web.urlopen('http://127.0.0.1:9101/ready')"
        assert "503" in docker("exec", container, "python3", "-c", ask, check=False)
        run_compose("stop")
