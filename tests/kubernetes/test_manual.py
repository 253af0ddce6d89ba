"""Goal: the commands of docs/kubernetes.md do what it says.

Method: they are read from the page, and run against the shared installation (installation.py).
"""

import json
import re
from pathlib import Path

import pytest

MANUAL = (Path(__file__).parents[2] / "docs" / "kubernetes.md").read_text().replace("\\\n", "")


@pytest.mark.long
def test_the_aws_commands_make_a_serverless_instance(k8s):
    for command in re.findall(r"^\$ aws (.*)", MANUAL, re.MULTILINE):
        k8s.account().aws(command.replace("shop", "manual"))  # another test has a shop
    k8s.wait_serving("manual", "manual-db-1")
    assert k8s.entries()["manual"].spec.instances[0].serverless
    k8s.boreal("drop", "manual", "--yes")
    k8s.wait_gone("manual")


def test_the_leader_is_named_where_the_port_forward_looks(k8s):
    ((command, path),) = re.findall(r"control:7000 (.*?)\s+\|\s+jq -r \.([\w.]+)", MANUAL)
    section, field = path.split(".")
    assert json.loads(k8s.boreal(*command.split()))[section][field]
