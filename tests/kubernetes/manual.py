"""Runs the console blocks of docs/kubernetes.md in bash, against real kubelets."""

from __future__ import annotations

import re
import shlex
import sys
from pathlib import Path

from tests.deploy.docker_engine import run
from tests.deploy.image import REPOSITORY
from tests.kubernetes import kind

_PAGE = (REPOSITORY / "docs" / "kubernetes.md").read_text().replace("\\\n", "")
_COMMAND = re.compile(r"^\$ (.*<<END\n(?s:.*?)\nEND|.*)", re.MULTILINE)
_SETUP = ("make ", "deploy/kind/")
"""These commands start or end the tests' own cluster."""
_PRELUDE = """
trap 'kill $(jobs -p) 2>/dev/null || true; rm kubeconfig' EXIT
unset AWS_ENDPOINT_URL
aws() { command aws --endpoint-url "${AWS_ENDPOINT_URL:?}" "$@"; }
forward() {
  : > forward.log
  "$@" >> forward.log &
  until grep -q "Forwarding from 127" forward.log; do kill -0 $!; sleep 0.2; done
}
"""

SECTIONS = {
    section.partition("\n")[0]: commands
    for section in re.split(r"^##+ ", _PAGE, flags=re.MULTILINE)
    if (commands := [each for each in _COMMAND.findall(section) if not each.startswith(_SETUP)])
}
"""The commands under each heading."""


def run_sections(directory: Path, *headings: str) -> str:
    """Run them in one shell in `directory`, which stands for the checkout. Returns their output."""
    (directory / "deploy").symlink_to(REPOSITORY / "deploy")
    script = "\n".join(command for heading in headings for command in SECTIONS[heading])
    lines = (
        f"cd {shlex.quote(str(directory))}",
        f"PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH",
        # Most commands name no context, and the user's current one could be any cluster.
        f"{shlex.join(kind.KUBECTL)} config view --minify --flatten > kubeconfig",
        "export KUBECONFIG=$PWD/kubeconfig",
        _PRELUDE,
        _for_cluster(script),
    )
    return run(["bash", "-e", "-o", "pipefail", "-c", "\n".join(lines)], timeout_s=600)


def _for_cluster(script: str) -> str:
    host, port = kind.node_port("boreal-writer")
    return (
        re.sub(r"^(.* port-forward .*) &", r"forward \1", script, flags=re.MULTILINE)
        .replace("kind-boreal", shlex.quote(kind.CONTEXT))
        .replace("port=55432", f"hostaddr={host} port={port}")
    )
