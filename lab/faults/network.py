"""Inserts the fault proxy between the processes of a local cluster, and removes it."""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, Internal
from boreal.local import cluster, command_lines
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.rpc.via import VARIABLE
from boreal_launcher import AS_MODULE
from lab.faults.network_rules import NetworkRules, Rule
from lab.faults.proxy import hosts, ports
from lab.spec.faults_spec import Action, FaultKind

_PROXY = "network"
"""The proxy's process name."""
_READY_WITHIN_S = 30.0
_POLL_S = 0.05


def command_line(config: ClusterConfig, name: str) -> tuple[str, ...]:
    """A process's command line, routed through the proxy if there is one."""
    words = command_lines.command_line(config, name)
    if not NetworkRules(config.data_dir).exists:
        return words
    return ("env", f"{VARIABLE}={hosts(config)[name]}", *words)


def begin(config: ClusterConfig) -> None:
    """Start the network fault proxy, and restart all of the cluster's processes to use it.

    Raises BadUsage or ProcessFailed.
    """
    if cluster.others(config.data_dir):
        raise BadUsage(
            "network faults need a cluster without clones: drop them (`boreal clusters` "
            "lists them), or leave out --data-dir"
        )
    processes = LocalProcesses(config.data_dir)
    NetworkRules(config.data_dir).begin()
    words = (*AS_MODULE, "lab.faults.proxy", str(config.data_dir))
    processes.restart(_PROXY, words)
    timeout = LoadAwareTimeout(_READY_WITHIN_S)
    while not _listens(config):
        if timeout.is_over() or not processes.status(_PROXY).alive:
            raise processes.failure(_PROXY, "did not start listening")
        time.sleep(_POLL_S)
    _start(config, _stop(config))


def end(config: ClusterConfig) -> None:
    """Stop the network fault proxy, if there is one, and restart the cluster's processes without
    it.
    """
    network_rules = NetworkRules(config.data_dir)
    if network_rules.exists:
        stores = _stop(config)  # while the proxy runs: a clean shutdown needs the network
        network_rules.end()
        LocalProcesses(config.data_dir).stop(_PROXY)
        _start(config, stores)


def _listens(config: ClusterConfig) -> bool:
    """Whether the fault proxy listens on its last address, and therefore on all."""
    *_, host = hosts(config).values()
    *_, port = ports(config)
    try:
        socket.create_connection((host, port)).close()
    except ConnectionRefusedError:
        return False
    return True


def _stop(config: ClusterConfig) -> dict[str, dict[str, str]]:
    """Stop the cluster's processes, and return their object store variables, which are in no
    file.
    """
    processes, instances = LocalProcesses(config.data_dir), config.instance_names
    stores = {name: processes.next_store(name) for name in hosts(config)}
    # Instances first: their shutdown writes to the storage nodes.
    for group in (instances, [name for name in hosts(config) if name not in instances]):
        processes.stop(*group)
    return stores


def _start(config: ClusterConfig, stores: dict[str, dict[str, str]]) -> None:
    processes = LocalProcesses(config.data_dir)
    for name in hosts(config):
        processes.start(name, command_line(config, name), store=stores[name])


def rules(action: Action, hit: Sequence[str], towards: Sequence[str]) -> tuple[Rule, ...]:
    """The fault proxy's rules for a network fault between the processes `hit` and `towards`.

    An empty `towards` means all other processes.
    """
    until = time.monotonic() + action.for_s

    def rule(senders: Sequence[str], receivers: Sequence[str]) -> Rule:
        return Rule(
            senders=tuple(senders),
            receivers=tuple(receivers),
            until=until,
            cut=action.kind in (FaultKind.CUT_OFF, FaultKind.MUTE, FaultKind.DEAF),
            delay_s=action.by_s,
            loss=action.share,
        )

    match action.kind:
        case FaultKind.MUTE:
            return (rule(hit, towards),)
        case FaultKind.DEAF:
            return (rule(towards, hit),)
        case FaultKind.CUT_OFF | FaultKind.SLOW_NETWORK | FaultKind.LOSSY_NETWORK:
            return rule(hit, towards), rule(towards, hit)
        case _:
            raise Internal(f"{action.kind} is not a network fault")
