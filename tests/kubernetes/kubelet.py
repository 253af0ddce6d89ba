"""A stand-in for the kubelet, the scheduler, kube-proxy and the cluster's DNS.

A pod is a process with the pod's arguments, variables, volumes and service account token. Every pod
and Service has a loopback address of its own, so all ports are those of the manifests. A mount
namespace gives each process an /etc/hosts with the cluster's names, and no other resolver.
Images, limits, security contexts and network policies are ignored. The pods' logs are watched for
incidents.
"""

from __future__ import annotations

import base64
import http.client
import itertools
import os
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from boreal.client.kubernetes_api import ZONE_LABEL
from boreal.names import HOST
from tests.deploy.manifests import NAMESPACE, ZONES, Pod, matches
from tests.kubernetes.api_server import CORE
from tests.support.engine_builds import OLDER, older_build
from tests.support.incidents import fleet_logs
from tests.support.services import require

_POLL_S = 0.3
_RESTART_S = 1.0
_MOUNTED = ("/etc/boreal", "/var/lib/boreal")
_INHERITED = ("PATH", "HOME", "LANG", "XDG_CACHE_HOME", "PYTHONPATH")
_ENTER = (
    'mount --bind "$1/hosts" /etc/hosts && mount --bind "$1/nsswitch.conf" /etc/nsswitch.conf '
    '&& mount --bind "$2/var/run" /var/run && shift 2 && exec "$@"'
)


@dataclass
class _Container:
    pod: Pod
    address: str
    root: Path
    process: subprocess.Popen | None = None
    started_at: float = 0.0
    ready: bool | None = None
    terminating: bool = False

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """SIGKILL the process and its descendants."""
        if self.running:
            with suppress(psutil.NoSuchProcess):
                parent = psutil.Process(self.process.pid)
                for each in (parent, *parent.children(recursive=True)):
                    with suppress(psutil.NoSuchProcess):
                        each.kill()
            self.process.wait()


class Kubelet:
    """Runs the pods of Boreal's namespace."""

    def __init__(self, api, directory):
        self.interpreters = defaultdict(lambda: sys.executable)
        """By image."""
        self.held = set()
        """Names of pods that are neither started nor terminated, as on a node that hangs."""
        self._api = api
        self._directory = directory
        self._containers = {}
        self._services = {}
        self._hosts = ""
        numbers = itertools.count()
        self._addresses = defaultdict(
            lambda: "127.{}.{}.1{:02}".format(200 + api.port % 50, *divmod(next(numbers), 100))
        )
        self._proxies = ExitStack()
        self._servers = []
        (directory / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")

    def address(self, name):
        """The address of a Service, or of `pod/NAME`."""
        return self._addresses[name]

    def claim(self, name):
        """The directory of a volume claim."""
        return self._directory / name

    def kill(self, pod):
        """SIGKILL a pod's container. It is restarted."""
        for container in list(self._containers.values()):
            if container.pod.name == pod:
                container.kill()

    def running(self):
        """The process ID of each running pod, by name."""
        found = list(self._containers.values())
        return {each.pod.name: each.process.pid for each in found if each.running}

    def logs(self, lines=25):
        """The end of each pod's log."""
        return "\n".join(
            f"--- {log.stem}\n" + "".join(log.read_text().splitlines(keepends=True)[-lines:])
            for log in sorted(self._directory.glob("logs/*.log"))
        )

    def run(self, stop):
        with self._proxies:
            try:
                while not stop.wait(_POLL_S):
                    self._sync()
            finally:
                # The control plane first, or it would fail over.
                found = self._containers.values()
                for container in sorted(found, key=lambda each: each.pod.component != "control"):
                    container.kill()
                with ThreadPoolExecutor(len(self._servers) + 1) as threads:
                    threads.map(_Proxy.shutdown, self._servers)

    def _sync(self):
        pods = self._api.objects(f"{CORE}/pods")
        self._publish(self._api.objects(f"{CORE}/services"), pods)
        for uid in self._containers.keys() - {pod["metadata"]["uid"] for pod in pods.values()}:
            self._containers.pop(uid).kill()
        for name, pod in pods.items():
            if not pod["spec"].get("nodeName"):
                self._schedule(name, pod)
            elif name not in self.held:
                self._sync_pod(name, pod)

    def _schedule(self, name, pod):
        """Label the pod with a zone, as Kubernetes 1.35 does: b for db-1, c for db-2, and so on."""
        ordinal = int(pod["metadata"]["labels"].get("apps.kubernetes.io/pod-index", 0))
        labels = {ZONE_LABEL: ZONES[ordinal % 3]}
        self._api.request("PATCH", f"{CORE}/pods/{name}", {"metadata": {"labels": labels}})
        binding = {"metadata": {"name": name}, "target": {"name": "node"}}
        self._api.request("POST", f"{CORE}/pods/{name}/binding", binding)

    def _sync_pod(self, name, pod):
        uid = pod["metadata"]["uid"]
        if uid not in self._containers:
            self._containers[uid] = self._create(name, pod)
        container = self._containers[uid]
        if pod["metadata"].get("deletionTimestamp"):
            if not container.running:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self._api.request("DELETE", f"{CORE}/pods/{name}", options)
            elif not container.terminating:
                container.terminating = True
                container.process.terminate()
            return
        ready = container.running and (container.ready or _probe(container))
        if not container.running and time.monotonic() > container.started_at + _RESTART_S:
            self._start(container)
        if ready != container.ready:
            container.ready = ready
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
            self._api.request("PATCH", f"{CORE}/pods/{name}/status", {"status": status})

    def _create(self, name, pod):
        described = Pod(name=name, workload={"spec": {"template": pod}})
        root = self._directory / pod["metadata"]["uid"][:8]
        (root / "var/run").mkdir(parents=True)
        volumes = {each["name"]: each for each in pod["spec"]["volumes"]}
        for mount in described.container["volumeMounts"]:
            self._mount(described, volumes[mount["name"]], mount, root / mount["mountPath"][1:])
        return _Container(described, self.address(f"pod/{name}"), root)

    def _mount(self, pod, volume, mount, path):
        path.parent.mkdir(parents=True, exist_ok=True)
        if claim := volume.get("persistentVolumeClaim"):
            self.claim(claim["claimName"]).mkdir(exist_ok=True)
            path.symlink_to(self.claim(claim["claimName"]))
            return
        files = {}
        if secret := volume.get("secret"):
            data = self._api.request("GET", f"{CORE}/secrets/{secret['secretName']}")["data"]
            files = {key: base64.b64decode(value) for key, value in data.items()}
        elif "projected" in volume:
            account = f"{CORE}/serviceaccounts/{pod.spec['serviceAccountName']}"
            token = self._api.request("POST", f"{account}/token", {})["status"]["token"]
            files = {"token": token.encode(), "namespace": NAMESPACE.encode()}
            files["ca.crt"] = self._api.authority.read_bytes()
        if key := mount.get("subPath"):
            path, files = path.parent, {path.name: files[key]}
        path.mkdir(exist_ok=True)
        for key, content in files.items():
            (path / key).touch(mode=0o600)
            (path / key).write_bytes(content)

    def _start(self, container):
        def localized(text):
            for path in _MOUNTED:
                text = text.replace(path, f"{container.root}{path}")
            return text.replace("0.0.0.0", container.address)

        pod = container.pod
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ} | {
            "KUBERNETES_SERVICE_HOST": HOST,
            "KUBERNETES_SERVICE_PORT": str(self._api.port),
            "GRPC_DNS_RESOLVER": "native",
            "AWS_EC2_METADATA_DISABLED": "true",
            "BOREAL_ENGINE_DIR": str(self._directory / "engine"),
            "BOREAL_BUILDS_DIR": str(self._directory / "builds"),
            "TMPDIR": str(container.root / "tmp"),
            **{name: localized(value) for name, value in pod.environment.items()},
        }
        unprivileged = ("--map-current-user", "--keep-caps") if os.geteuid() else ()
        command = [
            *("unshare", "--mount", *unprivileged),
            *("sh", "-c", _ENTER, "sh", self._directory, container.root),
            *(self.interpreters[pod.container["image"]], "-P", "-m"),
            *map(localized, pod.arguments),
        ]
        with (self._directory / "logs" / f"{pod.name}.log").open("a") as log:
            container.process = subprocess.Popen(
                command, env=environment, cwd=container.root, stdout=log, stderr=log
            )
        container.started_at = time.monotonic()

    def _publish(self, services, pods):
        """Give Services and pods their names, and forward the ports of Services."""
        names = {"localhost": HOST, socket.gethostname(): HOST}
        for name, service in services.items():
            if service["spec"]["clusterIP"] == "None":
                continue
            names |= dict.fromkeys((name, f"{name}.{NAMESPACE}.svc"), self.address(name))
            forwarded = {each["port"] for each in self._services.get(name, {}).get("ports", ())}
            for port in service["spec"]["ports"]:
                if port["port"] not in forwarded:
                    self._forward(name, port)
            self._services[name] = service["spec"]
        for name, pod in pods.items():
            subdomain = pod["spec"].get("subdomain")
            if subdomain in services:
                selector = {"matchLabels": services[subdomain]["spec"]["selector"]}
                if matches(selector, pod["metadata"]["labels"]):
                    host = f"{pod['spec']['hostname']}.{subdomain}"
                    address = self.address(f"pod/{name}")
                    names |= dict.fromkeys((host, f"{host}.{NAMESPACE}.svc"), address)
        # Only appended to: a process may be reading it.
        lines = (f"{address} {name}\n" for name, address in names.items())
        if new := "".join(line for line in lines if line not in self._hosts):
            self._hosts += new
            with (self._directory / "hosts").open("a") as hosts:
                hosts.write(new)

    def _forward(self, service, port):
        def relay(client, *_):
            selector = {"matchLabels": self._services[service]["selector"]}
            for each in list(self._containers.values()):
                if each.running and not each.terminating and matches(selector, each.pod.labels):
                    _relay(client, (each.address, each.pod.ports[port["targetPort"]]))
                    return

        proxy = self._proxies.enter_context(_Proxy((self.address(service), port["port"]), relay))
        threading.Thread(target=proxy.serve_forever, args=(0.5,), daemon=True).start()
        self._servers.append(proxy)


class _Proxy(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


def _relay(client, target):
    with suppress(OSError), socket.create_connection(target) as server:
        peers = {client: server, server: client}
        for each in peers:
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            for readable in select.select(list(peers), (), ())[0]:
                if not (data := readable.recv(65536)):
                    return
                peers[readable].sendall(data)


def _probe(container):
    asked = container.pod.probes["readinessProbe"]["httpGet"]
    port = container.pod.ports[asked["port"]]
    with closing(http.client.HTTPConnection(container.address, port, timeout=2)) as connection:
        try:
            connection.request("GET", asked["path"])
            return connection.getresponse().status == http.HTTPStatus.OK
        except OSError:
            return False


@contextmanager
def kubelet(api, directory):
    """Run pods within the block. `directory` must be reachable for PostgreSQL's account."""
    require("unshare")
    (directory / "logs").mkdir(parents=True)
    (directory / "builds/postgres").mkdir(parents=True)
    (directory / "builds/postgres" / OLDER).symlink_to(older_build())
    node, stop = Kubelet(api, directory), threading.Event()
    with fleet_logs.watching(directory), ThreadPoolExecutor(1) as thread:
        running = thread.submit(node.run, stop)
        try:
            yield node
        finally:
            stop.set()
            running.result()
