"""Goal: `boreal serve` listens on the ports that the user names.

Method: a real fleet, whose own processes need most of the ports of a narrow range around them.
"""

import subprocess
from contextlib import suppress
from urllib.request import urlopen

import pytest

from boreal.local import aws, ports
from tests.e2e.local import fleet_directory
from tests.support.command import BOREAL
from tests.support.ports import narrow_range
from tests.support.waiting import TIMEOUT_S, until


@pytest.mark.long
def test_a_new_fleet_leaves_the_named_ports_alone(monkeypatch):
    middle = narrow_range(monkeypatch, 56)
    named = {"port": middle, "aws-port": middle - 14, "health-port": middle + 14}
    options = (f"--{name}={port}" for name, port in named.items())

    def is_ready():
        assert serving.poll() is None, "`boreal serve` has ended"
        url = f"http://{ports.LOOPBACK}:{named['health-port']}/ready"
        with suppress(OSError), urlopen(url, timeout=TIMEOUT_S) as response:
            return response.status == 200
        return False

    with (
        fleet_directory() as directory,
        subprocess.Popen([BOREAL, "serve", f"--data-dir={directory}", *options]) as serving,
    ):
        try:
            until(is_ready, "the fleet to be ready")
            assert aws.port_of(directory) == named["aws-port"]
        finally:
            serving.terminate()
    assert serving.returncode == 0
