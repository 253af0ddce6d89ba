"""A real Prometheus server and promtool, for tests."""

from __future__ import annotations

import json
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from math import isfinite
from pathlib import Path
from typing import Any

import yaml

from boreal.concurrency.waiting import wait_until
from boreal.names import HOST
from tests.support.ports import free_ports
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S

DEPLOY = Path(__file__).parents[2] / "deploy"
BACKUP_METRIC = re.compile(r"\bboreal_(?:backup|replicator(?!_secondary)|restore)_\w+")
"""Those that only a fleet with backups has."""
REGION_METRIC = re.compile(r"\bboreal_(?:region|replicator_secondary|writer_rpo)_\w+")
"""Those that only a region of a global cluster has."""
SERVERLESS_METRIC = re.compile(r"\bboreal_instance_(?:capacity|cache_resident|working_set)_\w+")
"""Those that only a serverless instance has."""
WAREHOUSE_METRIC = re.compile(r"\bboreal_warehouse_\w+")
"""Those that only a fleet with an integration has."""

needed = needs("prometheus", "promtool")


def promtool(*arguments: str | Path, stdin: str | None = None) -> str:
    """Run the tool; AssertionError with all it says if it finds anything wrong."""
    done = subprocess.run(
        ["promtool", *map(str, arguments)],
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


class Prometheus:
    """A running one. Scrapes every second, so that a test need not wait for minutes."""

    def __init__(self, port: int) -> None:
        self._base = f"http://{HOST}:{port}/"

    def ask(self, what: str, **parameters: str) -> Any:
        """One call of its API; its `data`."""
        url = self._base + "api/v1/" + what + "?" + urllib.parse.urlencode(parameters)
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT_S) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{parameters}: {error.read().decode()}") from error

    def values(self, expression: str) -> list[float]:
        """What an expression comes to now; only numbers count."""
        found = self.ask("query", query=expression)
        samples = [each["value"] for each in found["result"]]
        return [value for _, text in samples if isfinite(value := float(text))]

    def ready(self) -> bool:
        """Whether it answers queries."""
        try:
            with urllib.request.urlopen(self._base + "-/ready", timeout=TIMEOUT_S):
                return True
        except urllib.error.HTTPError as error:
            error.close()
            return False
        except OSError:
            return False


@contextmanager
def prometheus(folder: Path, targets: Path) -> Iterator[Prometheus]:
    """One with the configuration in `deploy`, but other targets and seconds for minutes."""
    config = yaml.safe_load((DEPLOY / "prometheus" / "prometheus.yml").read_text())
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config["rule_files"] = [str(DEPLOY / "prometheus" / "alerts.yml")]
    (job,) = config["scrape_configs"]
    job["file_sd_configs"] = [{"files": [str(targets)], "refresh_interval": "1s"}]
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    (port,) = free_ports(1)
    with (folder / "prometheus.log").open("w") as log:
        process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder / 'prometheus.yml'}",
                f"--storage.tsdb.path={folder / 'data'}",
                f"--web.listen-address={HOST}:{port}",
            ],
            stdout=log,
            stderr=log,
        )
    try:
        found = Prometheus(port)
        wait_until(
            lambda: process.poll() is not None or found.ready(),
            timeout_s=TIMEOUT_S,
            otherwise=lambda: AssertionError((folder / "prometheus.log").read_text()),
        )
        assert process.poll() is None, (folder / "prometheus.log").read_text()
        yield found
    finally:
        process.terminate()
        process.wait(20)
