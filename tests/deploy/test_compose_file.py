"""Goal: each process takes what deploy/docker-compose.yml and the image tell it, and only this
machine reaches them.

Method: the file is read as Compose reads it, as far as it goes by that; the environment is parsed
by the real commands. No engine is needed.
"""

from __future__ import annotations

import importlib
import os
import re
import shlex
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from boreal.archive.credentials import VARIABLES
from boreal.errors import BadUsage
from boreal.model.proxy_addresses import PublishedPorts
from control_plane.runtime.compose import PUBLISHED
from tests.deploy.manifests import DEPLOY

_VARIABLE = re.compile(r"\$\{\w+:?-([^}]*)\}")
_FROM_IMAGE = re.compile(r"\b(BOREAL_\w+)=(\S+)")


def read(name: str) -> dict[str, Any]:
    """A file's services, with the defaults of all variables."""
    return yaml.safe_load(_VARIABLE.sub(r"\1", (DEPLOY / name).read_text()))["services"]


def services(addresses: str) -> dict[str, Any]:
    """Those with our image, with what they extend for that value of BOREAL_ADDRESSES."""
    found = read("docker-compose.yml")
    for name, each in found.items():
        if "extends" in each:
            base = read(each["extends"]["file"])[f"{name}-{addresses}"]
            each["ports"] = base["ports"] + each.get("ports", [])
            each["environment"] |= base.get("environment", {})
    return {name: each for name, each in found.items() if each["image"].startswith("boreal:")}


SERVICES = services("all")


def test_only_this_machine_reaches_them() -> None:
    published = [port for each in SERVICES.values() for port in each.get("ports", ())]
    assert "127.0.0.1:7000:7000" in published
    assert all(port.startswith("127.") for port in published)


def test_with_one_address_it_publishes_what_macos_can() -> None:
    published = [port for each in services("one").values() for port in each.get("ports", ())]
    outside = {port.rpartition(":")[0] for port in published}
    assert outside == {f"127.0.0.1:{port}" for port in (7010, 7300, 54320, 54321)}


def test_a_proxy_is_refused_without_its_addresses() -> None:
    def allocate(addresses: str) -> str:
        hosts = services(addresses)["aws"]["environment"].get("BOREAL_PROXY_HOSTS", "")
        network = PublishedPorts(hosts=hosts.replace(",", " ").split(), ports=range(5471, 5475))
        return network.allocate(5432, [], is_chosen=False).host

    assert allocate("all") == "127.0.17.1"
    with pytest.raises(BadUsage, match="BOREAL_ADDRESSES=all"):
        allocate("one")


def test_every_address_that_the_catalog_reports_is_published() -> None:
    reported = {f"{host}:54320:{inside}" for inside, host in PUBLISHED.items()}
    assert reported <= set(SERVICES["endpoints"]["ports"])


@pytest.mark.parametrize("name", SERVICES)
def test_a_process_takes_its_environment(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = SERVICES[name]
    for known in [known for known in os.environ if known.startswith("BOREAL_")]:
        monkeypatch.delenv(known)
    image = dict(_FROM_IMAGE.findall((DEPLOY / "Dockerfile").read_text()))
    told = image | {name: value for name, value in service["environment"].items() if value}
    mounted = [
        each["target"] if isinstance(each, dict) else each.split(":")[1]
        for each in service["volumes"]
    ]
    for path in mounted:
        place = tmp_path / path.lstrip("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        place.write_text("{}") if place.suffix or "password" in path else place.mkdir()
    for variable, value in told.items():
        below = value.startswith("/")
        monkeypatch.setenv(variable, f"{tmp_path}{value}" if below else value)
    module, *words = service["command"]
    command = importlib.import_module(f"{module}.__main__").main
    assert isinstance(command, click.Command)
    options = command.make_context(module, list(words)).params
    assert options["host"] == "0.0.0.0"
    assert options["tls_dir"] == tmp_path / "etc/boreal/tls"
    assert options["metrics_port"] == 9101
    if "/etc/boreal/master.key" in mounted:
        assert options["master_key"] == tmp_path / "etc/boreal/master.key"
    if module == "compute_node":
        assert {f"{host}:54320" for host in PUBLISHED.values()} <= set(options["known_as"])
    assert {path for path in mounted if path.startswith("/etc/")} <= set(told.values())


def test_only_the_replicator_and_the_warehouse_get_the_stores_credentials() -> None:
    given = {name: set(VARIABLES) & set(each["environment"]) for name, each in SERVICES.items()}
    expected = {name: set(VARIABLES) for name in ("replicator", "warehouse")}
    assert {name: each for name, each in given.items() if each} == expected


def test_the_roots_two_files_differ_only_in_their_network() -> None:
    published, on_host = (
        yaml.safe_load((DEPLOY.parent / name).read_text())["services"]["fleet"]
        for name in ("compose.yaml", "compose.host.yaml")
    )
    assert all(port.startswith("127.0.0.1:") for port in published["ports"])  # as macOS needs
    assert on_host["environment"]["BOREAL_HOST"] == "127.0.0.1"
    differing = {key for key in published | on_host if published.get(key) != on_host.get(key)}
    assert differing == {"ports", "network_mode", "extra_hosts", "environment"}
    missing = dict(published["environment"].items() - on_host["environment"].items())
    assert missing.keys() == {"BOREAL_ADVERTISE", "BOREAL_INSTANCE_PORTS"}


def test_there_are_certificates_for_each() -> None:
    makefile = (DEPLOY.parent / "Makefile").read_text()
    (names,) = re.findall(r"^CONTAINERS := (.+)$", makefile, re.MULTILINE)
    assert set(shlex.split(names)) == set(SERVICES)


def test_every_container_has_a_bounded_log() -> None:
    services = yaml.safe_load((DEPLOY / "docker-compose.yml").read_text())["services"]
    for service in services.values():
        assert {"max-size", "max-file"} <= set(service["logging"]["options"])


def test_docker_restarts_every_process_that_crashes():
    policies = {name: each.get("restart") for name, each in SERVICES.items()}
    assert set(policies.values()) <= {"always", "unless-stopped"}, policies


def test_docker_creates_no_directory_for_a_missing_secret():
    mounts = [each for service in SERVICES.values() for each in service["volumes"]]
    secrets = [each for each in mounts if "secrets" in str(each)]
    assert secrets
    assert all(each["bind"] and each["read_only"] for each in secrets)
