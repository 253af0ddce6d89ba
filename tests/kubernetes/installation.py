"""Boreal's manifests applied to a real API server, with every pod running as a process."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import psycopg

from boreal.client.control import RemoteCluster, connect
from boreal.errors import UnknownOutcome, Unreachable
from boreal.rpc.identity import Identity
from tests.deploy.manifests import DEPLOY, NAMESPACE
from tests.deploy.pods_in_docker import make_secrets
from tests.deploy.reported_endpoints import ReportedEndpoints
from tests.kubernetes.api_server import APPS, CORE, RESOURCES, api_server
from tests.kubernetes.kubelet import kubelet
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S, until

_SMALLER = {"db": 1, "endpoints": 1}
_PAUSE_S = 0.2


def _poll(condition, what):
    """`until` at a lower rate: each attempt takes CPU from the pods that it waits for."""

    def attempt():
        if not (value := condition()):
            time.sleep(_PAUSE_S)
        return value

    return until(attempt, what)


class Installation:
    """What a user has: kubectl, `boreal`, AWS's tools and psql."""

    def __init__(self, api, node, directory):
        self.api, self.kubectl, self.node = api, api.kubectl, node
        self.overlay = directory / "k8s/overlays/kind"
        self.secrets = directory / "secrets"
        self._control = f"{node.address('control')}:7000"
        make_secrets(self.secrets, node.address("boreal-aws"))

    def install(self, manifests=DEPLOY / "k8s", replicas=_SMALLER):
        """Apply the overlay for kind with one control plane, and these `replicas` by workload."""
        shutil.copytree(
            manifests,
            self.overlay.parents[1],
            ignore=shutil.ignore_patterns("secrets"),
            dirs_exist_ok=True,
        )
        shutil.copytree(self.secrets, self.overlay / "secrets", dirs_exist_ok=True)
        file = self.overlay / "kustomization.yaml"
        unused = re.compile(r"  - \.\./\.\./(three-controls|warehouse)\n")
        counts = json.dumps([{"name": name, "count": count} for name, count in replicas.items()])
        file.write_text(unused.sub("", file.read_text()) + f"replicas: {counts}\n")
        self.kubectl("apply", f"--kustomize={self.overlay}")
        self.kubectl("wait", "--for=condition=Established", "crd/borealclusters.boreal.dev")

    def boreal(self, *words):
        """Run the command, and return its output."""
        options = (f"--control={self._control}", f"--tls-dir={self.secrets}/control")
        done = subprocess.run(
            [Path(sys.executable).with_name("boreal"), *options, *words],
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def account(self):
        """AWS's tools."""
        exports = (self.secrets / "aws.env").read_text()
        return Account(exports.replace("localhost", self.node.address("boreal-aws")))

    def reported_endpoints(self, cluster):
        """A client of the Services that the AWS API names."""

        def dial(host, port):
            return self.node.address(host.removesuffix(f".{NAMESPACE}.svc")), port

        rds = self.account().client("rds")
        return ReportedEndpoints(rds, cluster, self.secrets / "ca.crt", dial)

    def catalog(self, call):
        """The result of `call(CatalogClient)`."""

        async def run():
            identity = Identity.load(self.secrets / "control")
            async with connect(
                RemoteCluster(control_address=self._control, identity=identity)
            ) as c:
                return await call(c.catalog)

        return asyncio.run(run())

    def entries(self):
        """The catalog by name, once the control plane answers."""

        def listed():
            try:
                return self.catalog(lambda catalog: catalog.listing())
            except Unreachable, UnknownOutcome:
                return None

        return {each.spec.name: each for each in _poll(listed, "the control plane").entries}

    def update(self, name, change):
        """Change a catalog entry, as any front end does."""
        return self.catalog(lambda catalog: catalog.update(name, change))

    def wait_serving(self, name, *instances):
        """Wait until the cluster has exactly these instances, a writer among them."""

        def serving():
            entry = self.entries().get(name)
            if entry is None or entry.state.observed_generation != entry.spec.generation:
                return False
            found = {each.name: each.serving for each in entry.state.instances}
            return found == dict.fromkeys(instances, True) and entry.state.writer in instances

        _poll(serving, f"{instances} to serve")

    def apply(self, name, **spec):
        """`kubectl apply` a BorealCluster."""
        self.api.apply("boreal.dev/v1", "BorealCluster", name, spec=spec)

    def wait_told(self, name, text):
        """Wait until a resource's status contains the text."""

        def told():
            return text in str(self.api.objects(RESOURCES).get(name, {}).get("status"))

        _poll(told, f"{text!r} in the status of {name}")

    def pods(self, prefix):
        """The UIDs of the pods whose names have that prefix, by name."""
        pods = self.api.objects(f"{CORE}/pods").items()
        return {name: pod["metadata"]["uid"] for name, pod in pods if name.startswith(prefix)}

    def wait_gone(self, name):
        """Wait until no entry, object or process of a cluster is left."""
        paths = (f"{CORE}/pods", f"{CORE}/services", f"{APPS}/statefulsets", f"{APPS}/deployments")

        def gone():
            found = [*self.node.running(), *(n for path in paths for n in self.api.objects(path))]
            left = any(each.startswith(f"{name}-") for each in found)
            return not left and name not in {*self.entries(), *self.api.objects(RESOURCES)}

        _poll(gone, f"{name} to be gone")

    def query(self, service, statement, port=5432, **login):
        """The rows, once the Service answers; by default as the master user."""
        password = (self.secrets / "master-password").read_text().strip()
        options = {"user": "boreal", "password": password, "dbname": "postgres"} | login

        def connected():
            try:
                return psycopg.connect(
                    host=f"{service}.{NAMESPACE}.svc",
                    hostaddr=self.node.address(service),
                    port=port,
                    sslmode="verify-full",
                    sslrootcert=str(self.secrets / "ca.crt"),
                    autocommit=True,
                    **options,
                )
            except psycopg.OperationalError as error:
                if "authentication failed" in str(error):
                    raise
                return None

        with _poll(connected, f"{service} to answer") as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def installation():
    """An API server and a node, on which nothing is installed yet."""
    # Short, for Unix sockets, and open to PostgreSQL's account.
    with tempfile.TemporaryDirectory(prefix="boreal-k8s-", dir="/var/tmp") as name:
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "api").mkdir(mode=0o700)
        with api_server(directory / "api") as api, kubelet(api, directory / "node") as node:
            yield Installation(api, node, directory)
