"""A real S3 server on loopback that checks signatures: SeaweedFS, downloaded from conda-forge."""

from __future__ import annotations

import json
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from boreal.engines.downloads import cached_download
from boreal.installation import conda
from tests.support.ports import free_ports
from tests.support.waiting import until

VERSION = "4.18"
BUCKET = "archive"
_HOST = "127.0.0.1"
_REGION = "us-east-1"


@dataclass(frozen=True)
class S3Server:
    """A running server with one empty bucket."""

    port: int
    access_key: str
    secret_key: str
    url: str = f"s3://{BUCKET}"
    """Add a prefix for an archive of your own."""

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which Boreal reaches it."""
        return self.environment_at(self.port)

    def environment_at(self, port: int) -> dict[str, str]:
        """The same for a proxy in front of it."""
        return {
            "BOREAL_ARCHIVE_ENDPOINT": f"http://{_HOST}:{port}",
            "BOREAL_ARCHIVE_REGION": _REGION,
            "BOREAL_ARCHIVE_ACCESS_KEY_ID": self.access_key,
            "BOREAL_ARCHIVE_SECRET_ACCESS_KEY": self.secret_key,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    @property
    def identities(self) -> str:
        """The contents of the server's s3.json."""
        key = {"accessKey": self.access_key, "secretKey": self.secret_key}
        identity = {"name": "boreal", "credentials": [key], "actions": ["Admin"]}
        return json.dumps({"identities": [identity]})

    def client(self):
        """A boto3 client, to look at objects or to damage them."""
        return boto3.Session(self.access_key, self.secret_key, region_name=_REGION).client(
            "s3",
            endpoint_url=f"http://{_HOST}:{self.port}",
            config=Config(retries={"total_max_attempts": 1}, proxies={}),
        )


def weed_program() -> Path:
    """SeaweedFS's one program, downloaded on first use."""
    prefix = cached_download(f"seaweedfs-{VERSION}")
    conda.install([f"seaweedfs={VERSION}"], prefix)
    return prefix / "bin" / "weed"


@contextmanager
def s3_server(directory: Path) -> Iterator[S3Server]:
    """Run a server that keeps its files and its log in `directory`."""
    directory.mkdir(parents=True, exist_ok=True)
    ports = free_ports(8)
    server = S3Server(ports[0], f"AKIA{secrets.token_hex(8).upper()}", secrets.token_hex(20))
    (directory / "s3.json").write_text(server.identities)
    log = directory / "seaweedfs.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            [weed_program(), "-logtostderr", "server", *weed_options(ports)],
            cwd=directory,
            env={"HOME": str(directory)},  # it would add a user for AWS_ACCESS_KEY_ID
            stdout=output,
            stderr=output,
        )
    try:
        client = server.client()
        until(lambda: process.poll() is not None or takes_objects(client), "SeaweedFS")
        client.close()
        assert process.poll() is None, log.read_text()
        yield server
    finally:
        process.kill()
        process.wait()
        for port in ports:  # no option moves these
            for socket in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                socket.unlink(missing_ok=True)


def weed_options(ports: list[int]) -> list[str]:
    listeners = [
        f"{service}.{kind}"
        for service in ("s3", "master", "volume", "filer")
        for kind in ("port", "port.grpc")
    ]
    return [
        *(f"-{listener}={port}" for listener, port in zip(listeners, ports, strict=True)),
        f"-ip={_HOST}",
        f"-ip.bind={_HOST}",
        "-dir=.",
        "-master.telemetry=false",
        "-master.peers=none",  # no election to wait for
        "-master.volumeSizeLimitMB=1024",
        "-volume.max=100",
        "-volume.minFreeSpace=200MiB",
        "-s3",
        "-s3.config=s3.json",
        "-s3.iam=false",
        "-s3.port.iceberg=0",
    ]


def takes_objects(client) -> bool:
    try:
        if not client.list_buckets()["Buckets"]:
            client.create_bucket(Bucket=BUCKET)
        client.put_object(Bucket=BUCKET, Key="probe", Body=bytes(65536))
        client.delete_object(Bucket=BUCKET, Key="probe")
    except BotoCoreError, ClientError:
        return False
    return True
