"""Goal: a Kubernetes cluster would take deploy/k8s as it is, and each of our processes would take
the command line it is given there.

Method: the manifests are rendered by the real `kubectl kustomize` and checked against Kubernetes'
own schemas, strictly. What a schema does not say is checked here: that names lead to something,
that ports agree from the command line to the Service, that pods are as closed as they can be.
Command lines are parsed by the real commands, with the environment of the pod.
"""

from __future__ import annotations

import copy
import importlib
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import click
import kubernetes_validate
import pytest
import yaml

from boreal.model.host_names import HostNames
from boreal.names import MAX_INSTANCES
from boreal.system.port_range import parse_port_range
from tests.deploy.manifests import (
    DEPLOY,
    NAMESPACE,
    SECRETS,
    Manifests,
    Pod,
    certificate_files,
    matches,
    render,
    render_with,
)
from tests.deploy.pods_in_docker import make_secrets
from tests.unit.shared.test_certificates import certificate, host_names

VERSIONS = ("1.35", "1.37")
"""The oldest Kubernetes we run on, and the newest whose schemas we have."""
CLUSTER_WIDE = {"Namespace", "CustomResourceDefinition", "ClusterRole", "ClusterRoleBinding"}
STORAGE_NAMES = [f"sn-{number}" for number in range(1, 7)]
OTHERS = ("master-password", "master-key", "access-keys.json")
"""Secret files beside certificates, each in a Secret of its own."""
INSTANCE_NAMES = [f"db-{number}" for number in range(1, 4)]


# --- what Prometheus finds ----------------------------------------------------------------------


def _found(rules: list[dict[str, Any]], labels: dict[str, str]) -> dict[str, str] | None:
    """The labels of a target that was discovered with `labels`; None: it is none.

    As Prometheus' relabelling does, of which `keep` and `replace` are used.
    """
    for rule in rules:
        value = ";".join(labels.get(source, "") for source in rule["source_labels"])
        matched = re.fullmatch(rule.get("regex", "(.*)"), value)
        if rule.get("action") == "keep":
            if not matched:
                return None
        elif matched:
            labels = labels | {rule["target_label"]: rule.get("replacement", value)}
    return {name: value for name, value in labels.items() if value and name[:2] != "__"}


def test_prometheus_finds_every_process_under_the_labels_that_alerts_go_by(
    manifests: Manifests,
) -> None:
    config = yaml.safe_load((DEPLOY / "prometheus" / "kubernetes.yml").read_text())
    (job,) = config["scrape_configs"]
    (discovery,) = job["kubernetes_sd_configs"]
    assert discovery == {"role": "pod", "namespaces": {"names": [NAMESPACE]}}
    meta = "__meta_kubernetes_pod_"
    for pod in manifests.pods:
        about = {meta + "name": pod.name} | {
            meta + "label_" + re.sub(r"\W", "_", name): value for name, value in pod.labels.items()
        }
        found = [
            _found(job["relabel_configs"], about | {meta + "container_port_name": port})
            for port in pod.ports
        ]
        components = [pod.component, *(["pages"] if pod.component == "storage" else [])]
        place = {"zone": pod.zone} if pod.zone else {}
        assert [target for target in found if target] == [
            {"instance": pod.name, "component": component} | place for component in components
        ]


# --- what Kubernetes asks ------------------------------------------------------------------------


@pytest.mark.parametrize("version", VERSIONS)
def test_every_object_is_valid(manifests: Manifests, version: str) -> None:
    for each in manifests.objects:
        kubernetes_validate.validate(each, version, strict=True)


@pytest.mark.parametrize("version", VERSIONS)
def test_the_base_is_valid_by_itself(version: str) -> None:
    for each in render(DEPLOY / "k8s" / "base").objects:
        kubernetes_validate.validate(each, version, strict=True)


def test_the_rehearsal_is_valid_and_apart_from_the_usual_endpoints(kind_overlay):
    rendered = render_with(kind_overlay, "rehearsal")
    for each in rendered.objects:
        if each["metadata"]["name"].startswith("rehearsal"):
            kubernetes_validate.validate(each, VERSIONS[0], strict=True)
    (pod,) = rendered.behind("rehearsal-writer")
    assert pod.name not in {each.name for each in rendered.behind("boreal-writer")}
    assert matches(
        rendered.of_kind("NetworkPolicy")["endpoints"]["spec"]["podSelector"], pod.labels
    )
    module, *arguments = pod.arguments
    command = importlib.import_module(f"{module}.__main__").main
    assert command.make_context(module, arguments).params["port"] == pod.ports["writer"]


def test_the_validator_knows_a_mistake(manifests: Manifests) -> None:
    wrong = copy.deepcopy(manifests.of_kind("StatefulSet")["sn"])
    wrong["spec"]["template"]["spec"]["topologySpreadConstraint"] = []
    with pytest.raises(kubernetes_validate.ValidationError, match="topologySpreadConstraint"):
        kubernetes_validate.validate(wrong, VERSIONS[0], strict=True)


def test_everything_is_in_one_namespace(manifests: Manifests) -> None:
    assert list(manifests.of_kind("Namespace")) == [NAMESPACE]
    for each in manifests.objects:
        if each["kind"] not in CLUSTER_WIDE:
            assert each["metadata"]["namespace"] == NAMESPACE


# --- names lead to something ---------------------------------------------------------------------


def test_the_processes_have_their_names(manifests: Manifests) -> None:
    names = [pod.name for pod in manifests.pods]
    assert [name for name in names if name.startswith("sn-")] == STORAGE_NAMES
    assert [name for name in names if name.startswith("db-")] == INSTANCE_NAMES


def test_workloads_select_only_their_own_pods(manifests: Manifests) -> None:
    for workload in manifests.workloads:
        selector = workload["spec"]["selector"]
        selected = [pod for pod in manifests.every_pod if matches(selector, pod.labels)]
        assert selected == [pod for pod in manifests.every_pod if pod.workload is workload]


def test_every_service_leads_to_ports_of_pods(manifests: Manifests) -> None:
    for name, service in manifests.of_kind("Service").items():
        pods = manifests.behind(name)
        assert len({pod.component for pod in pods}) == 1, name
        for port in service["spec"]["ports"]:
            assert all(port["targetPort"] in pod.ports for pod in pods), (name, port)


def test_stateful_pods_have_names_others_can_resolve(manifests: Manifests) -> None:
    services = manifests.of_kind("Service")
    for workload in manifests.of_kind("StatefulSet").values():
        governing = workload["spec"]["serviceName"]
        assert all(pod.workload is workload for pod in manifests.behind(governing))
        # Others reach a node that is not ready, or none would ever be.
        assert services[governing]["spec"]["publishNotReadyAddresses"] is True
    for pod in manifests.pods:
        for word in pod.arguments:
            if word.startswith("--advertise="):
                governing = pod.workload["spec"]["serviceName"]
                assert word == f"--advertise={pod.name}.{governing}"
                assert services[governing]["spec"]["clusterIP"] == "None"


def test_every_process_finds_the_control_plane(manifests: Manifests) -> None:
    (port,) = manifests.of_kind("Service")["control"]["spec"]["ports"]
    for pod in manifests.pods:
        named = [word for word in pod.arguments if word.startswith("--control=")]
        expected = [] if pod.component == "control" else [f"--control=control:{port['port']}"]
        assert named == expected


def test_volumes_are_there_and_secrets_hold_what_is_read(manifests: Manifests) -> None:
    secrets = manifests.of_kind("Secret")
    for pod in manifests.every_pod:
        volumes = {each["name"]: each for each in pod.spec["volumes"]}
        claims = pod.workload["spec"].get("volumeClaimTemplates", [])
        available = [*volumes, *(claim["metadata"]["name"] for claim in claims)]
        containers = (*pod.spec.get("initContainers", ()), pod.container)
        mounts = {each["name"]: each for one in containers for each in one["volumeMounts"]}
        assert sorted(mounts) == sorted(available), pod.name
        for name, volume in volumes.items():
            if "secret" in volume:
                held = secrets[volume["secret"]["secretName"]]["data"]
                part = mounts[name].get("subPath")
                if part:
                    assert part in held
                else:
                    assert set(held) == set(certificate_files(pod.component))
        assert mounts["tls"]["mountPath"] == "/etc/boreal/tls"


def test_durable_state_is_on_retained_claims(manifests: Manifests) -> None:
    for name in ("control", "sn", "etcd", "replicator", "warehouse"):
        workload = manifests.of_kind("StatefulSet")[name]
        assert [
            claim["metadata"]["name"] for claim in workload["spec"]["volumeClaimTemplates"]
        ] == ["data"]
        policy = workload["spec"]["persistentVolumeClaimRetentionPolicy"]
        assert set(policy.values()) == {"Retain"}
    assert "volumeClaimTemplates" not in manifests.one("compute").workload["spec"]


# --- our processes take it -----------------------------------------------------------------------


def _parsed(pod: Pod, here: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The options of the pod's process as the process itself reads them; paths lie below `here`."""
    for name in [name for name in os.environ if name.startswith("BOREAL_")]:
        monkeypatch.delenv(name)
    for name, value in pod.environment.items():
        monkeypatch.setenv(name, _below(here, value))
    module, *words = pod.arguments
    command = importlib.import_module(f"{module}.__main__").main
    assert isinstance(command, click.Command)
    context = command.make_context(module, [_below(here, word) for word in words])
    return dict(context.params)


def _below(here: Path, text: str) -> str:
    for inside in ("/etc/boreal", "/var/lib/boreal"):
        text = text.replace(inside, f"{here}{inside}")
    return text


@pytest.fixture
def mounted(tmp_path: Path) -> Path:
    """A root with what is mounted there."""
    etc = tmp_path / "etc" / "boreal"
    (etc / "tls").mkdir(parents=True)
    for name in OTHERS:
        (etc / name).write_text("a secret\n")
    (tmp_path / "var" / "lib" / "boreal" / "data").mkdir(parents=True)
    return tmp_path


def test_processes_take_their_command_lines(
    manifests: Manifests, mounted: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for pod in manifests.pods:
        options = _parsed(pod, mounted, monkeypatch)
        assert options["host"] == "0.0.0.0"
        assert options["tls_dir"] == mounted / "etc/boreal/tls"
        # Every port it listens on is one of the container's, and the other way round.
        ports = {value for name, value in options.items() if name.endswith("port") and value}
        for name in ("instance", "custom", "proxy"):
            numbered = parse_port_range(options.get(f"{name}_ports", ""), name, MAX_INSTANCES)
            assert all(pod.ports[f"{name}-{n}"] == port for n, port in enumerate(numbered, 1))
            ports.update(numbered)
        assert ports == set(pod.ports.values()), pod.name
        if pod.component in {"storage", "compute"}:
            assert options["name"] == pod.name
            assert options["advertise"].startswith(f"{pod.name}.")
        if pod.component == "storage":
            assert options["zone"] == pod.zone
        if pod.component == "compute":
            assert options["no_handover"]
        if pod.component in {"storage", "replicator", "aws"}:
            assert options["master_key"] == mounted / "etc/boreal/master-key"
        if pod.component in {"storage", "replicator"}:
            assert options["encrypt_on_request"]


def test_the_aws_api_is_told_of_the_warehouse_only_with_its_component(manifests):
    (port,) = manifests.of_kind("Service")["warehouse"]["spec"]["ports"]
    assert manifests.one("aws").environment["BOREAL_WAREHOUSE"] == f"warehouse:{port['port']}"
    assert "warehouse" not in str(render(DEPLOY / "k8s" / "base").objects)


def test_a_regions_replicator_has_its_port_and_the_password(in_region, mounted, monkeypatch):
    pod = in_region.one("replicator")
    options = _parsed(pod, mounted, monkeypatch)
    assert options["region_listen"] == f"0.0.0.0:{pod.ports['replication']}"
    mounts = {mounted / each["mountPath"].lstrip("/") for each in pod.container["volumeMounts"]}
    assert options["password_file"] in mounts
    told = {each.component for each in in_region.pods if "boreal-region" in str(each.container)}
    assert told == {"control", "aws", "replicator"}


def test_a_storage_node_without_a_zone_refuses_to_start(
    manifests: Manifests, mounted: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on a Kubernetes that does not copy the label: the variable is there, and empty."""
    pod = manifests.one("storage")
    nowhere = Pod(name=pod.name, workload=pod.workload)
    assert nowhere.environment["BOREAL_ZONE"] == ""
    with pytest.raises(click.MissingParameter, match="zone"):
        _parsed(nowhere, mounted, monkeypatch)


def test_probes_ask_the_process_and_liveness_never_asks_for_readiness(
    manifests: Manifests,
) -> None:
    """At a port that answers without certificates. A program that asks with them would take half a
    second of CPU to start, for each pod every few seconds."""
    for pod in manifests.pods:
        assert {"readinessProbe", "livenessProbe"} <= set(pod.probes)
        for kind, probe in pod.probes.items():
            path = "/ready" if kind == "readinessProbe" else "/alive"
            assert probe["httpGet"] == {"path": path, "port": "metrics"}, (pod.name, kind)


def test_probes_tolerate_a_busy_node(manifests: Manifests) -> None:
    """A busy machine, or a node that reads its disk, is not killed for it."""
    for pod in manifests.pods:
        liveness = pod.probes["livenessProbe"]
        assert liveness["periodSeconds"] * liveness["failureThreshold"] >= 300
        for probe in pod.probes.values():
            assert probe["timeoutSeconds"] >= 10
    startup = manifests.one("storage").probes["startupProbe"]
    assert startup["periodSeconds"] * startup["failureThreshold"] >= 1800


# --- redundancy ----------------------------------------------------------------------------------


def test_two_storage_nodes_a_zone_and_one_drained_node_at_a_time(manifests: Manifests) -> None:
    pod = manifests.one("storage")
    zones, _hosts = pod.spec["topologySpreadConstraints"]
    assert zones["topologyKey"] == "topology.kubernetes.io/zone"
    assert (zones["maxSkew"], zones["whenUnsatisfiable"]) == (1, "DoNotSchedule")
    assert matches(zones["labelSelector"], pod.labels)
    assert pod.workload["spec"]["podManagementPolicy"] == "Parallel"

    budgets = manifests.of_kind("PodDisruptionBudget")
    for component in ("storage", "compute", "endpoints", "etcd", "control"):
        spec = budgets[component]["spec"]
        assert spec["maxUnavailable"] == (2 if component == "storage" else 1)
        selected = {
            each.component for each in manifests.every_pod if matches(spec["selector"], each.labels)
        }
        assert selected == {component}


# --- closed --------------------------------------------------------------------------------------


def test_pods_meet_the_restricted_standard(manifests: Manifests) -> None:
    namespace = manifests.of_kind("Namespace")[NAMESPACE]
    assert namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "restricted"
    for pod in manifests.every_pod:
        inside, outside = pod.container["securityContext"], pod.spec["securityContext"]
        assert outside["runAsNonRoot"]
        assert outside["runAsUser"] == outside["fsGroup"] == 10001
        assert outside["seccompProfile"] == {"type": "RuntimeDefault"}
        assert inside["allowPrivilegeEscalation"] is False
        assert inside["readOnlyRootFilesystem"] is True
        assert inside["capabilities"] == {"drop": ["ALL"]}
        speaks_to_kubernetes = pod.component in {"operator", "control"}
        assert pod.spec["automountServiceAccountToken"] is speaks_to_kubernetes
        # Service boreal-writer would make a variable BOREAL_WRITER_PORT: an option of ours.
        assert pod.spec["enableServiceLinks"] is False


def test_keys_are_readable_for_us_and_acceptable_to_postgresql(manifests: Manifests) -> None:
    """Root's, and our group reads them (fsGroup): PostgreSQL takes 0640, if they are root's."""
    for pod in manifests.pods:
        (tls,) = (each for each in pod.spec["volumes"] if each["name"] == "tls")
        assert tls["secret"]["defaultMode"] == 0o440


def test_every_pod_has_a_memory_limit_and_no_cpu_limit(manifests: Manifests) -> None:
    for pod in manifests.pods:
        resources = pod.container["resources"]
        assert {"cpu", "memory"} <= set(resources["requests"])
        assert set(resources["limits"]) == {"memory"}


# --- kind ----------------------------------------------------------------------------------------


def test_kinds_machines_are_in_three_zones_and_lead_to_the_endpoints(manifests: Manifests) -> None:
    cluster = yaml.safe_load((DEPLOY / "kind" / "cluster.yaml").read_text())
    workers = [node for node in cluster["nodes"] if node["role"] == "worker"]
    assert [node["labels"]["topology.kubernetes.io/zone"] for node in workers] == ["a", "b", "c"]
    (leader,) = (node for node in cluster["nodes"] if node["role"] == "control-plane")
    mapped = {each["containerPort"] for each in leader["extraPortMappings"]}
    services = manifests.of_kind("Service")
    names = ("boreal-writer", "boreal-reader")
    assert mapped == {services[name]["spec"]["ports"][0]["nodePort"] for name in names}
    assert {each["listenAddress"] for each in leader["extraPortMappings"]} == {"127.0.0.1"}


@pytest.mark.parametrize(
    ("script", "installed", "missing"),
    [
        ("kind/up.sh", [], "docker is not installed"),
        ("kind/up.sh", ["docker"], "kind is not installed"),
        ("kind/up.sh", ["docker", "kind"], "kubectl is not installed"),
        ("kind/down.sh", [], "kind is not installed"),
    ],
)
def test_scripts_say_what_is_missing(
    tmp_path: Path, script: str, installed: list[str], missing: str
) -> None:
    tools = tmp_path / "bin"
    tools.mkdir()
    for name in ("bash", "dirname", "env"):
        (tools / name).symlink_to(f"/usr/bin/{name}")
    for name in installed:
        (tools / name).symlink_to("/usr/bin/true")
    done = subprocess.run(
        [DEPLOY / script],
        env={"PATH": str(tools)},
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == 1
    assert missing in done.stderr
    assert "see http" in done.stderr


def test_secrets_are_what_the_overlay_takes(tmp_path: Path, kind_overlay: Path) -> None:
    copied = tmp_path / "k8s"
    shutil.copytree(kind_overlay.parents[1], copied, ignore=shutil.ignore_patterns("secrets"))
    overlay = copied / "overlays" / "kind"
    made = overlay / "secrets"

    def make() -> dict[Path, bytes]:
        make_secrets(made, "db.example.org")
        return {path: path.read_bytes() for path in made.rglob("*") if path.is_file()}

    first = make()
    for path in first:
        if path.suffix == ".key" or path.name in OTHERS:
            assert path.stat().st_mode & 0o077 == 0
    assert make() == first
    names = host_names(certificate(made / "compute" / "server.crt"))
    assert {f"*.{zone}" for zone in HostNames("us-west-2").zones} <= names
    rendered = render(overlay)
    assert len(rendered.of_kind("Secret")) == len(SECRETS) + len(OTHERS)
