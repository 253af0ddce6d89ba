"""Goal: the installer and `make compose-up` stop all of another release, and none of their own.

Method: kubectl and docker only record their arguments, and report the running release. The real
kubectl evaluates the installer's template. tests/kubernetes/test_kind_release.py has real pods.
"""

import json
import os
import subprocess

import pytest

from boreal import __version__
from tests.deploy.manifests import DEPLOY
from tests.kubernetes.programs import program
from tests.support.waiting import TIMEOUT_S

WORKLOADS = {
    "StatefulSet/sn": "storage",
    "StatefulSet/db": "compute",
    "StatefulSet/shop-db": "compute",
    "StatefulSet/etcd": "etcd",
    "StatefulSet/control": "control",
    "Deployment/replicator": "replicator",
    "Deployment/endpoints": "endpoints",
    "Deployment/minio": None,
}


def calls_of(command, directory, name, body):
    """Run a command with a program `name` that has this body; return that program's arguments."""
    (directory / name).write_text(f'#!/bin/sh\necho "$*" >>{directory}/calls\n{body}\n')
    (directory / name).chmod(0o755)
    environment = {"PATH": f"{directory}:{os.environ['PATH']}", "HOME": str(directory)}
    subprocess.run(command, cwd=DEPLOY.parent, env=environment, check=True, timeout=TIMEOUT_S)
    return (directory / "calls").read_text().splitlines()


def workload(name, component):
    kind, _, name = name.partition("/")
    labels = {"app.kubernetes.io/component": component} if component else {"app": name}
    spec = {"template": {"metadata": {"labels": labels}}}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def install(directory, answer, installed="statefulset.apps/control"):
    """Run install.sh; return what it scales, deletes and applies, in order."""
    items = [workload(*each) for each in WORKLOADS.items()]
    listing = directory / "workloads.json"  # of a kind that kubectl does not take apart
    head = {"apiVersion": "test/v1", "kind": "Workloads", "metadata": {"name": "all"}}
    listing.write_text(json.dumps(head | {"spec": {"items": items}}))
    body = f"""case $* in
      *'get statefulset control'*) echo {installed} ;;
      *--version) {answer} ;;
      *go-template=*) for last; do :; done
        {program("kubectl")} patch --local --filename {listing} --type merge --patch {{}} \\
          --output "go-template={{{{with .spec}}}}${{last#*=}}{{{{end}}}}" ;;
    esac"""
    calls = calls_of([DEPLOY / "k8s/install.sh", "context", "overlay"], directory, "kubectl", body)
    steps = (call.split()[4:] for call in calls if "--dry-run" not in call)
    return [" ".join(x[:2]) for x in steps if x and x[0] in {"scale", "wait", "delete", "apply"}]


@pytest.mark.parametrize("answer", ["echo boreal, version 1.2.0", "exit 1"], ids=["old", "down"])
def test_the_installer_stops_another_release_with_the_storage_nodes_last(tmp_path, answer):
    assert install(tmp_path, answer) == [
        *("scale StatefulSet/control", "wait pods"),
        *("scale Deployment/endpoints", "wait pods"),
        *("scale StatefulSet/db", "scale StatefulSet/shop-db", "wait pods"),
        *("scale Deployment/replicator", "wait pods"),
        *("scale StatefulSet/sn", "wait pods"),
        "delete deployments",
        "apply --filename",
    ]


def test_the_installer_stops_nothing_of_its_own_release(tmp_path):
    assert install(tmp_path, f"echo boreal, version {__version__}") == ["apply --filename"]


def test_a_first_installation_stops_nothing(tmp_path):
    assert install(tmp_path, "exit 1", installed="") == ["apply --filename"]


@pytest.mark.parametrize(
    ("answer", "first"),
    [
        ("echo boreal, version 1.2.0", "down"),
        (f"echo boreal, version {__version__}", "up"),
        ("exit 1", "up"),
    ],
    ids=["old", "own", "down"],
)
def test_compose_stops_only_a_running_stack_of_another_release(tmp_path, answer, first):
    command = ["make", "--old-file=image", "--old-file=secrets", "compose-start"]
    command += ["ASK_CLUSTER=true", "ARGS=--volumes"]
    calls = calls_of(command, tmp_path, "docker", f"case $* in *--version) {answer} ;; esac")
    words = [word for call in calls for word in call.split()]
    assert next(word for word in words if word in {"up", "down"}) == first
    assert "up" in words
    assert "--volumes" not in words
