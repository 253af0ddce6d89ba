"""Goal: the NetworkPolicies of deploy/k8s allow the flows that the processes need, and no others.

Method: the flows that exist, by component and port, are put to the rendered policies by the rules
of the NetworkPolicy API: what no policy selects is free; what one selects needs one that allows it,
at both ends.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any

import pytest

from tests.deploy.manifests import NAMESPACE, SECRETS, Manifests, matches

DNS = 53
METRICS = {9101, 9102}
CLIENTS = {
    "endpoints": (5432, 5433, *range(5441, 5457), *range(5461, 5466)),
    "aws": (7300, *range(5471, 5475)),
}
"""The ports that are open to all."""

FLOWS = {
    ("storage", "control", 7000),
    ("compute", "control", 7000),
    ("endpoints", "control", 7000),
    ("compute", "storage", 7001),  # fence, adopt, log, bundles
    ("compute", "storage", 7002),  # appends
    ("compute", "storage", 7003),  # pages by gRPC: import, digests
    ("compute", "storage", 7004),  # pages
    ("storage", "storage", 7001),  # catch-up from peers
    ("storage", "storage", 7003),  # a lost disk is filled again
    ("compute", "compute", 7101),  # readers follow the writer
    ("compute", "compute", 5432),  # MySQL's readers get the binlog
    ("compute", "endpoints", 5432),  # green follows blue
    ("control", "compute", 7101),  # settings
    ("endpoints", "compute", 5432),
    ("endpoints", "compute", 7101),  # auto-pause
    ("control", "control", 7000),  # `boreal` in the pod of a standby
    ("control", "etcd", 2379),
    ("operator", "control", 7000),
    ("aws", "control", 7000),
    *(("aws", "endpoints", port) for port in CLIENTS["endpoints"]),  # the Data API, `boreal`
    ("aws", "compute", 7101),  # monitoring, IAM logins
    ("replicator", "control", 7000),
    ("control", "replicator", 7400),  # forwarded calls
    *(("replicator", "storage", port) for port in (7001, 7002, 7003, 7004)),
    ("aws", "warehouse", 7600),
    ("warehouse", "control", 7000),
    ("warehouse", "compute", 7101),  # its account at the source
    ("warehouse", "endpoints", 5432),
    ("etcd", "etcd", 2379),
    ("etcd", "etcd", 2380),
}
"""Every flow within the namespace: source, target, port."""
REGION_FLOWS = {
    ("replicator", "compute", 7101),  # a primary's WAL
    ("compute", "replicator", 7400),  # a secondary's readers follow
    ("endpoints", "replicator", 7400),  # the tunnel begins
    ("replicator", "endpoints", 5432),  # and ends
    ("replicator", "replicator", 7500),
    ("aws", "endpoints", 5434),  # boreal psql --global
}
"""Those that the component `global` adds."""

Party = tuple[Mapping[str, str], Mapping[str, str]]
"""The labels of a pod, and of its namespace."""


def _namespace(name: str) -> dict[str, str]:
    return {"kubernetes.io/metadata.name": name}


STRANGER: Party = ({"app": "shop"}, _namespace("shop"))
NEIGHBOUR: Party = ({"app": "shop"}, _namespace(NAMESPACE))
PROMETHEUS: Party = ({"app": "prometheus"}, _namespace("monitoring"))
RESOLVER: Party = ({"k8s-app": "kube-dns"}, _namespace("kube-system"))


class Network:
    """What the policies allow."""

    def __init__(self, manifests: Manifests) -> None:
        self._policies = [each["spec"] for each in manifests.of_kind("NetworkPolicy").values()]
        self._parties: dict[str, Party] = {
            component: (manifests.one(component).labels, _namespace(NAMESPACE))
            for component in (
                "control",
                "storage",
                "compute",
                "endpoints",
                "etcd",
                "operator",
                "aws",
                "replicator",
                "warehouse",
            )
        }

    def party(self, component: str) -> Party:
        return self._parties[component]

    def allows(self, source: Party, target: Party, port: int) -> bool:
        return self._allows("Egress", source, target, port) and self._allows(
            "Ingress", target, source, port
        )

    def _allows(self, way: str, of: Party, other: Party, port: int) -> bool:
        labels, namespace = of
        if namespace != _namespace(NAMESPACE):
            return True  # another namespace's affair
        selecting = [
            policy
            for policy in self._policies
            if way in policy["policyTypes"] and matches(policy["podSelector"], labels)
        ]
        return not selecting or any(
            _rule_allows(rule, peers, other, port)
            for policy in selecting
            for rule, peers in _rules(policy, way)
        )


def _rules(policy: Mapping[str, Any], way: str) -> Iterator[tuple[Mapping[str, Any], Any]]:
    for rule in policy.get(way.lower(), []):
        yield rule, rule.get("from" if way == "Ingress" else "to")


def _rule_allows(rule: Mapping[str, Any], peers: Any, other: Party, port: int) -> bool:
    ports = rule.get("ports")
    if ports is not None and not any(
        x["port"] <= port <= x.get("endPort", x["port"]) for x in ports
    ):
        return False
    return peers is None or any(_is(peer, other) for peer in peers)


def _is(peer: Mapping[str, Any], other: Party) -> bool:
    assert set(peer) <= {"podSelector", "namespaceSelector"}, "no others are understood here"
    labels, namespace = other
    near = namespace == _namespace(NAMESPACE)
    home = matches(peer["namespaceSelector"], namespace) if "namespaceSelector" in peer else near
    return home and ("podSelector" not in peer or matches(peer["podSelector"], labels))


@pytest.fixture(scope="module")
def network(manifests: Manifests) -> Network:
    return Network(manifests)


@pytest.mark.parametrize(
    ("which", "flows"), [("manifests", FLOWS), ("in_region", FLOWS | REGION_FLOWS)]
)
def test_every_flow_there_is_and_no_other(request, which, flows) -> None:
    manifests = request.getfixturevalue(which)
    network = Network(manifests)
    components = ("control", "storage", "compute", "endpoints", "aws", "replicator", "warehouse")
    for source, target in product(components, repeat=2):
        for port in set(manifests.one(target).ports.values()) - METRICS:
            expected = (source, target, port) in flows
            allowed = network.allows(network.party(source), network.party(target), port)
            assert allowed == expected, (source, target, port)


@pytest.mark.parametrize("who", [STRANGER, NEIGHBOUR, PROMETHEUS])
def test_clients_reach_the_endpoints_and_awss_api_only(
    manifests: Manifests, network: Network, who: Party
) -> None:
    # One beside us is kept from calling out by the namespace's own default.
    for component, ports in CLIENTS.items():
        for port in ports:
            assert network.allows(who, network.party(component), port) == (who is not NEIGHBOUR)
    for component in ("control", "storage", "compute", "replicator", "warehouse"):
        for port in set(manifests.one(component).ports.values()) - METRICS:
            assert not network.allows(who, network.party(component), port), (component, port)


def test_other_regions_reach_the_replication_port_only(in_region) -> None:
    network = Network(in_region)
    replicator = network.party("replicator")
    assert network.allows(STRANGER, replicator, 7500)
    assert network.allows(replicator, STRANGER, 7500)
    assert not network.allows(STRANGER, replicator, 7400)
    assert network.allows(STRANGER, network.party("endpoints"), 5434)


def test_metrics_are_for_the_monitoring_namespace(manifests: Manifests, network: Network) -> None:
    for component in SECRETS:
        for port in METRICS & set(manifests.one(component).ports.values()):
            assert network.allows(PROMETHEUS, network.party(component), port)
            assert not network.allows(STRANGER, network.party(component), port)


def test_the_control_plane_probes_the_endpoints(manifests, network):
    port = manifests.one("endpoints").ports["metrics"]
    assert network.allows(network.party("control"), network.party("endpoints"), port)


def test_every_pod_resolves_names_and_only_two_reach_the_api_server(network: Network) -> None:
    for component in ("control", "storage", "compute", "endpoints", "etcd", "aws", "operator"):
        for resolver in (RESOLVER, STRANGER):  # many clusters have one on each node
            assert network.allows(network.party(component), resolver, DNS)
        calls_api_server = component in {"control", "operator"}
        assert network.allows(network.party(component), STRANGER, 443) == calls_api_server


@pytest.mark.parametrize("component", ["replicator", "warehouse"])
def test_stores_are_reached_by_https_and_in_namespaces_that_opt_in(
    network: Network, component: str
) -> None:
    client, (labels, namespace) = network.party(component), STRANGER
    peer = (labels, namespace | {"boreal.dev/replicator-peers": "true"})
    assert network.allows(client, STRANGER, 443)
    assert network.allows(client, peer, 9000)
    assert not network.allows(client, STRANGER, 9000)


def test_sns_delivers_only_to_namespaces_that_opt_in(network: Network) -> None:
    labels, namespace = STRANGER
    subscriber = (labels, namespace | {"boreal.dev/sns-subscribers": "true"})
    assert network.allows(network.party("aws"), subscriber, 8080)
    assert not network.allows(network.party("aws"), STRANGER, 8080)
