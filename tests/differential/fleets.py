"""A fleet on this machine, in Compose or on Kubernetes, reached by `boreal` and the AWS API."""

from __future__ import annotations

import json
import secrets
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
from botocore.exceptions import BotoCoreError, ClientError

from boreal.local.ports import free_ports
from boreal.names import FIRST
from boreal.operations.lifecycle import kill_all
from lab.deployments.kubernetes import Kubernetes
from tests.deploy.composed import composed_cluster
from tests.deploy.docker_engine import docker, engine
from tests.e2e.local import fleet_directory
from tests.kubernetes import kind
from tests.support.aws_account import Account
from tests.support.command import run_boreal
from tests.support.incidents import expect, find_incidents, fleet_logs
from tests.support.regions import EAST
from tests.support.waiting import until

_COMMAND_S = 600


class CommandFailed(Exception):
    """`boreal` exited with an error, or an operation ended in a failed status."""


FAILURES = (CommandFailed, ClientError, BotoCoreError)


def eventually(call, what):
    """The first true result of `call`, which may fail meanwhile."""
    shown = [what]

    def attempt():
        try:
            return call()
        except FAILURES as error:
            shown[1:] = [error]
            return None

    return until(attempt, shown)


def _is_crash(incident):
    """Also a MySQL reader that could not apply a row: starting over would hide that it differed."""
    return (
        incident.kind in {"traceback", "panic", "privilege"} or "Could not execute" in incident.text
    )


class Fleet:
    is_local = False
    victims = ("writer", "target", "control", "storage", "replicator")

    def __init__(self, log):
        self._log = log
        self._clients = {}
        self.account = None

    def use_account(self, account):
        self.account, self._clients = account, {}

    def client(self, service):
        if service not in self._clients:
            self._clients[service] = client = self.account.client(service)
            client.meta.events.register("provide-client-params.rds", self._log_call)
        return self._clients[service]

    def _log_call(self, params, model, **_):
        if not model.name.startswith("Describe"):
            self._log(f"$ aws {model.name} {params}")

    @property
    def rds(self):
        return self.client("rds")

    def boreal(self, verb, *arguments):
        """The command's standard output. Raises CommandFailed."""
        if "--json" not in arguments:
            self._log(f"$ boreal {verb} {' '.join(map(str, arguments))}")
        try:
            return self._run(*verb.split(), *arguments)
        except AssertionError as error:
            if "Traceback" in str(error):
                raise
            raise CommandFailed(str(error)) from None

    def json(self, verb, *arguments):
        return json.loads(self.boreal(verb, *arguments, "--json"))

    def entries(self):
        """Its clusters and snapshots by name, without the first cluster."""
        return {each["name"]: each for each in self.json("clusters") if each["name"] != FIRST}

    def drop(self, name):
        """The AWS API may be dropping it too, as it does with a cluster's automated snapshots."""
        try:
            self.boreal("drop", name, "--yes")
        except CommandFailed:
            if name in self.entries():
                raise

    def address(self, host, port):
        """Where this process reaches an endpoint that the AWS API names."""
        return host, port

    def proxy_address(self, host, default_port):
        return self.address(host, default_port)

    def await_services(self):
        eventually(lambda: self.json("clusters") and self.rds.describe_db_proxies(), "the fleet")

    def leftovers(self):
        """The volumes and processes of other clusters than the first."""
        nodes = self.json("storage")["nodes"]
        volumes = [f"volumes on {node['name']}" for node in nodes if node["volumes"] > 1]
        return [*volumes, *self._leftovers()]


class LocalFleet(Fleet):
    is_local = True
    victims = (*Fleet.victims, "aws", "warehouse", "fleet")

    def __init__(self, log, directory, region):
        super().__init__(log)
        self.directory, self.region = directory, region

    def _run(self, *arguments):
        fleet_logs.open_new()
        done = run_boreal(*arguments, f"--data-dir={self.directory}", timeout_s=_COMMAND_S)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def new_key(self):
        path = self.directory / f"key-{secrets.token_hex(4)}"
        path.touch(0o600)
        path.write_text(secrets.token_hex(32))
        return path

    def log_in(self):
        self.use_account(Account(self.boreal("aws-env")))

    def kill(self, process, cluster=FIRST):
        """kill -9, and a start of what does not start by itself."""
        with suppress(CommandFailed):  # it does not run at this moment
            self.boreal("kill", "--all" if process == "fleet" else process, f"--cluster={cluster}")
        if cluster == FIRST:
            eventually(lambda: self.boreal("up"), "the fleet to start")

    def crashes(self):
        return [f"{x.log}: {x.text}" for x in fleet_logs.end_test() if _is_crash(x)]

    def _leftovers(self):
        volumes = {path.name for path in self.directory.glob("sn-*/volumes/*")}
        yield from volumes - {self.json("clusters")[0]["volume"]}
        yield from self.directory.glob("clusters/*")
        for process in psutil.process_iter(["cwd", "cmdline"]):
            if f"{self.directory}/clusters/" in str(process.info):
                yield process.info


class ComposeFleet(Fleet):
    def __init__(self, log, stack):
        super().__init__(log)
        self._stack = stack

    def _run(self, *arguments):
        return self._stack.boreal(*arguments, timeout_s=_COMMAND_S)

    def proxy_address(self, host, default_port):
        return host, int(self._stack.variables["BOREAL_WRITER_PORT"])

    def kill(self, process, cluster=FIRST):
        name = self._stack.prefix + (process if cluster == FIRST else f"{cluster}-{process}")
        for verb in ("kill", "start"):
            docker(verb, name, check=False)  # the runtime may have removed it

    def crashes(self):
        self._stack.note_crashes()
        return self._stack.crashes

    def _leftovers(self):
        return self._stack.runtime_containers()


class KubernetesFleet(Fleet):
    def __init__(self, log):
        super().__init__(log)
        self._pods = Kubernetes(kind.CONTEXT, "")
        self._workloads = self._all_workloads()

    def _run(self, *arguments):
        # Only a failure shows standard error, which kubectl's caller gets mixed into the output.
        script = 'exec 3>&1; errors=$(boreal "$@" 2>&1 >&3) || { echo "$errors"; exit 1; }'
        command = ("exec", "deploy/aws", "--", "sh", "-c", script, "-", *arguments)
        return kind.kubectl(*command, timeout_s=_COMMAND_S)

    def address(self, host, port):
        return kind.node_port(host.partition(".")[0], port)

    def kill(self, process, cluster=FIRST):
        if process == "control":
            process = self.json("status")["control"]["host"]
        for pod in self._pods.containers(process if cluster == FIRST else f"{cluster}-{process}"):
            kind.kubectl("exec", pod, "--", "sh", "-c", "kill -KILL -1", check=False)
            kind.kubectl("delete", "pod", pod, "--wait=false", check=False)

    def crashes(self):
        selector = "--selector=app.kubernetes.io/name=boreal"
        logs = kind.kubectl("logs", selector, "--tail=300", "--prefix", check=False)
        return [each.text for each in find_incidents(Path(), logs) if _is_crash(each)]

    def _all_workloads(self):
        return kind.names("statefulsets,services,persistentvolumeclaims")

    def _leftovers(self):
        return self._all_workloads() - self._workloads


@contextmanager
def local_fleet(log, region=EAST):
    with fleet_directory() as directory:
        fleet = LocalFleet(log, directory, region)
        options = (f"--region={region}", f"--port={free_ports(1)[0]}", "--postgres=bundled")
        fleet.boreal("up", *options, "--archive-timeout=2s", "--encrypt")
        fleet.log_in()
        yield fleet
        expect("restart", "failover")
        kill_all(directory)  # far quicker than a clean stop


@contextmanager
def compose_fleet(log):
    with engine(), composed_cluster(kind.IMAGE, "RUNTIME=docker") as stack:
        fleet = ComposeFleet(log, stack)
        fleet.use_account(stack.account())
        yield fleet


@contextmanager
def kubernetes_fleet(log):
    with kind.kind_cluster(), kind.aws_account() as account:
        fleet = KubernetesFleet(log)
        fleet.use_account(account)
        found = list(fleet.entries())
        assert not found, f"this test drops all clusters but main; the installation has {found}"
        yield fleet


DEPLOYMENTS = {"local": local_fleet, "compose": compose_fleet, "kubernetes": kubernetes_fleet}
