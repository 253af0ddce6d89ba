"""The AWS API process of a local fleet: its port and its access keys.

It first starts with `boreal aws-env`, and from then on with every `boreal up`.
"""

from __future__ import annotations

import json
import re
import secrets
import shlex
import string
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.local.allocation import ports_here
from boreal.local.cluster import ClusterConfig
from boreal.local.ports import free_ports, is_free
from boreal.local.process_record import ProcessState, look
from boreal.local.regions import linked_fleets
from boreal.model.regions import DEFAULT_REGION
from boreal.names import HOST, SERVICE_ENDPOINTS
from boreal.security import access_keys
from boreal.system.files import make_directory, write_atomic
from boreal.system.socket_paths import ShortPaths
from boreal_launcher import AS_MODULE

NAME: Final = "aws"
"""The name of the AWS API's process and of its directory."""
API_SOCKET: Final = "api.sock"
"""The Unix socket at which linked fleets' AWS APIs pass requests on to this one. It exists only
with links.
"""
PORTS_SOCKET: Final = "ports.sock"
"""The Unix socket through which the AWS APIs of linked fleets receive the listening sockets of this
fleet's AWS API.
"""
_SERVICE: Final = "service.json"
_OTHERS: Final = "others"
_EMULATOR_URL: Final = re.compile(r"https?://([\w.-]+|\[[0-9a-f:]+\])(?::([0-9]{1,5}))?", re.ASCII)
KEYS: Final = "access-keys.json"
"""The file of key pairs: `{"ACCESSKEYID": "secret"}`."""
_LETTERS: Final = string.ascii_uppercase + "234567"


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsService:
    """The port and the credentials of the AWS API."""

    port: int
    access_key: str
    secret_key: str

    def environment(self, region: str) -> dict[str, str]:
        """The environment variables for AWS's command line and SDKs."""
        return environment(f"http://{HOST}:{self.port}", self.access_key, self.secret_key, region)


def environment(
    url: str, access_key: str, secret_key: str, region: str = DEFAULT_REGION
) -> dict[str, str]:
    """The environment variables for AWS's command line and SDKs."""
    return {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": access_key,
        "AWS_SECRET_ACCESS_KEY": secret_key,
        "AWS_REGION": region,
        "AWS_DEFAULT_REGION": region,
    }


def beside(variables: Mapping[str, str], emulator: str) -> dict[str, str]:
    """Return AWS's environment variables, changed so that services other than Boreal's go to
    `emulator`.
    """
    own = dict.fromkeys(SERVICE_ENDPOINTS, variables["AWS_ENDPOINT_URL"])
    return {**variables, "AWS_ENDPOINT_URL": emulator, **own}


def exports(variables: Mapping[str, str]) -> str:
    """Format environment variables as `export` lines for a shell."""
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())


def make_keys(path: Path) -> None:
    """Write a file with one new, random AWS access key and its secret."""
    key = "AKIA" + "".join(secrets.choice(_LETTERS) for _ in range(16))
    write_atomic(path, json.dumps({key: secrets.token_hex(20)}) + "\n")


def first_key(path: Path) -> tuple[str, str]:
    """Read the first access key and its secret from a file. Raises FileNotFoundError, or BadUsage
    if it has none.
    """
    keys = access_keys.read(path)
    if not keys:
        raise BadUsage(
            f'{path} has no key pair, {{"ACCESSKEYID": "SECRET"}}; remove it, and one is made'
        )
    return next(iter(keys.items()))


def keys_file(fleet: Path) -> Path:
    """The path of the file with a local fleet's AWS access keys."""
    return fleet / NAME / KEYS


def check_others(url: str) -> str:
    """Validate the URL of an emulator for AWS's other services, and return its stored form. Raises
    BadUsage.
    """
    found = _EMULATOR_URL.fullmatch(url := url.removesuffix("/"))
    if not found or int(found[2] or 0) >= 2**16:
        raise BadUsage("--others takes a URL with only a host and a port: http://127.0.0.1:5000")
    return url


def others(fleet: Path) -> str:
    """The URL of the emulator that has AWS's other services; empty if there is none."""
    try:
        return (fleet / NAME / _OTHERS).read_text().strip()
    except FileNotFoundError:
        return ""


def set_others(fleet: Path, url: str) -> None:
    """Set the URL of the emulator for AWS's other services, or none. A running API follows from its
    next call on.
    """
    write_atomic(fleet / NAME / _OTHERS, url)


def find(fleet: Path) -> AwsService | None:
    """Read the port and key of a fleet's AWS API; None if it was never started. Raises BadUsage if
    they are damaged.
    """
    try:
        port = json.loads((fleet / NAME / _SERVICE).read_text())["port"]
        access_key, secret_key = first_key(keys_file(fleet))
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        raise BadUsage(f"{fleet / NAME} does not tell of an AWS service: {error}") from error
    return AwsService(port=int(port), access_key=access_key, secret_key=secret_key)


def port_of(fleet: Path) -> int | None:
    """The port of the fleet's AWS API; None if it has none, or its file is invalid."""
    try:
        return int(json.loads((fleet / NAME / _SERVICE).read_text())["port"])
    except OSError, ValueError, KeyError, TypeError:
        return None


def linked(fleet: Path) -> dict[str, ClusterConfig]:
    """The other fleets on this machine that share a fleet's AWS API through links, by region.

    Indirect links count too, so that a request gets the same answer whichever fleet takes it.
    """
    found: dict[str, ClusterConfig] = {}
    pending, own = [fleet], fleet.resolve()
    while pending:
        for region, each in linked_fleets(pending.pop(0)).items():
            if region not in found and each.fleet.directory.resolve() != own:
                found[region] = each
                pending.append(each.fleet.directory)
    return found


@contextmanager
def socket_path(fleet: Path, name: str) -> Iterator[str]:
    """Yield a short path to one of the AWS API's Unix sockets."""
    with ShortPaths() as short:
        yield str(short.of(fleet / NAME / name))


def _peer_runs(fleet: Path) -> bool:
    """Whether the AWS API of a linked fleet runs, and so keeps this fleet's API port open.

    A paused one holds the port too, but cannot hand it over.
    """
    states = (look(each.fleet.directory, NAME).state for each in linked(fleet).values())
    return ProcessState.RUNNING in states


def configure(config: ClusterConfig, *, runs: bool) -> AwsService:
    """Create the AWS API's keys if necessary, and give it a free port unless it `runs`; return
    both.
    """
    fleet = config.fleet.directory
    found, port = find(fleet), port_of(fleet)
    if port is None:
        _copy_options_of_peers(fleet)
    if port is None or not (runs or is_free(port) or _peer_runs(fleet)):
        (port,) = free_ports(1, avoid=ports_here(config))
    elif found is not None:
        return found
    configure_as(fleet, port, None)
    made = find(fleet)
    if made is None:
        raise BadUsage(f"{fleet / NAME} was deleted just now; try again")
    return made


def _copy_options_of_peers(fleet: Path) -> None:
    peers = [each.fleet.directory for each in linked(fleet).values()]
    make_directory(fleet / NAME, 0o700)
    if url := next(filter(None, map(others, peers)), ""):
        set_others(fleet, url)


def configure_as(fleet: Path, port: int, key: tuple[str, str] | None) -> None:
    """Store the port of an AWS API that is not running. `key`, an id and a secret, replaces its
    keys.
    """
    make_directory(fleet / NAME, 0o700)
    if key is not None:
        write_atomic(keys_file(fleet), json.dumps(dict([key])) + "\n")
    elif not keys_file(fleet).exists():
        make_keys(keys_file(fleet))
    write_atomic(fleet / NAME / _SERVICE, json.dumps({"port": port}) + "\n")


def command_line(config: ClusterConfig, service: AwsService) -> tuple[str, ...]:
    """The command that starts a fleet's AWS API."""
    return (
        *AS_MODULE,
        "aws_api",
        f"--data-dir={config.fleet.directory}",
        f"--host={config.fleet.exposure.listen_host}",
        f"--port={service.port}",
        f"--region={config.fleet.region}",
    )
