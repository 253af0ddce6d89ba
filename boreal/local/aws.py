"""The AWS API process of a local fleet: its port and its access keys.

It first starts with `boreal aws-env`, and from then on with every `boreal up`.
"""

from __future__ import annotations

import json
import secrets
import shlex
import string
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from boreal import access_keys
from boreal.errors import BadUsage
from boreal.files import write_atomic
from boreal.local.cluster import ClusterConfig
from boreal.local.ports import free_ports, is_free
from boreal.names import HOST

NAME: Final = "aws"
"""The name of the process and of its directory."""
REGION: Final = "us-west-2"
_SERVICE: Final = "service.json"
_STRICT: Final = "strict"
KEYS: Final = "access-keys.json"
"""The file of key pairs: `{"ACCESSKEYID": "secret"}`."""
_LETTERS: Final = string.ascii_uppercase + "234567"


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsService:
    """The port and the credentials of the AWS API."""

    port: int
    access_key: str
    secret_key: str

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables for AWS's command line and SDKs."""
        return environment(f"http://{HOST}:{self.port}", self.access_key, self.secret_key)


def environment(url: str, access_key: str, secret_key: str) -> dict[str, str]:
    """The environment variables for AWS's command line and SDKs."""
    return {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": access_key,
        "AWS_SECRET_ACCESS_KEY": secret_key,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
    }


def exports(variables: Mapping[str, str]) -> str:
    """`export` lines for a shell."""
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())


def make_keys(path: Path) -> None:
    """Write a file with one key pair."""
    key = "AKIA" + "".join(secrets.choice(_LETTERS) for _ in range(16))
    write_atomic(path, json.dumps({key: secrets.token_hex(20)}) + "\n")


def first_key(path: Path) -> tuple[str, str]:
    """The first key pair in a file. FileNotFoundError; BadUsage if there is none in it."""
    keys = access_keys.read(path)
    if not keys:
        raise BadUsage(
            f'{path} has no key pair, {{"ACCESSKEYID": "SECRET"}}; remove it, and one is made'
        )
    return next(iter(keys.items()))


def keys_file(fleet: Path) -> Path:
    """The access keys of a local fleet."""
    return fleet / NAME / KEYS


def is_strict(fleet: Path) -> bool:
    """Whether the service has AWS's defaults instead of Boreal's more lenient ones."""
    return (fleet / NAME / _STRICT).exists()


def set_strict(fleet: Path, *, strict: bool) -> None:
    """Choose the defaults. A running service uses them from its next call on."""
    marker = fleet / NAME / _STRICT
    if strict:
        write_atomic(marker, "")
    else:
        marker.unlink(missing_ok=True)


def find(fleet: Path) -> AwsService | None:
    """The fleet's AWS API; None if it has never been started. BadUsage."""
    try:
        port = json.loads((fleet / NAME / _SERVICE).read_text())["port"]
        access_key, secret_key = first_key(keys_file(fleet))
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        raise BadUsage(f"{fleet / NAME} does not tell of an AWS service: {error}") from error
    return AwsService(port=int(port), access_key=access_key, secret_key=secret_key)


def configure(config: ClusterConfig, *, runs: bool) -> AwsService:
    """Create its keys if necessary, and give it a free port unless it `runs`."""
    found = find(config.fleet)
    if found is not None and (runs or is_free(found.port)):
        return found
    directory = config.fleet / NAME
    directory.mkdir(mode=0o700, exist_ok=True)
    if found is None:
        make_keys(keys_file(config.fleet))
    (port,) = free_ports(1)
    write_atomic(directory / _SERVICE, json.dumps({"port": port}) + "\n")
    made = find(config.fleet)
    if made is None:
        raise BadUsage(f"{directory} was deleted just now; try again")
    return made


def command_line(config: ClusterConfig, service: AwsService) -> tuple[str, ...]:
    """The command that starts it."""
    return (
        *(sys.executable, "-P", "-m", "aws_api"),
        f"--data-dir={config.fleet}",
        f"--host={HOST}",
        f"--port={service.port}",
        f"--region={REGION}",
    )
