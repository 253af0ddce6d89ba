"""Prints the engine or the connection string of a cluster in Compose, for the Makefile.

It runs in the stack, as the standard input of `deploy/exec.sh python3 -`.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import click

from boreal.system import user_text
from boreal.urls import connection_string

_ATTEMPTS, _RETRY_S = 120, 0.5


def _engines() -> dict[str, str]:
    """Each cluster's engine. The control plane may still be starting."""
    boreal = Path(sys.executable).with_name("boreal")
    for _ in range(_ATTEMPTS):
        done = subprocess.run(
            [boreal, "clusters", "--json"], capture_output=True, text=True, check=False
        )
        if done.returncode == 0:
            return {each["name"]: each["engine"] for each in json.loads(done.stdout)}
        time.sleep(_RETRY_S)
    sys.exit(f"the control plane does not answer: {done.stderr.strip()}")


@click.command()
@click.argument("cluster")
@click.option("--expect", default="", help="Fail if the cluster has another engine.")
@click.option("--dsn", type=(str, int), help="Print a connection string with this host and port.")
@click.option("--authority", type=Path, help="The host's path of ca.crt, for that string.")
def main(cluster: str, expect: str, dsn: tuple[str, int] | None, authority: Path | None) -> None:
    """Print the engine of CLUSTER."""
    engine = _engines().get(cluster, "")
    if expect not in {"", engine}:
        sys.exit(
            f"This cluster has the engine {engine}, which cannot be changed. Add a cluster with "
            "RUNTIME=docker, or delete all data: make compose-down ARGS=--volumes"
        )
    password = user_text.read_password(Path(os.environ["BOREAL_PASSWORD_FILE"]))
    click.echo(connection_string(engine, *dsn, password, authority=authority) if dsn else engine)


if __name__ == "__main__":
    main()
