"""Puts a proxy between the processes of a local cluster, and takes it away again."""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Sequence

from boreal.errors import BadUsage, Internal
from boreal.load_aware_timeout import LoadAwareTimeout
from boreal.local import cluster, command_lines
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.rpc.via import VARIABLE
from lab.experiment import Action, FaultKind
from lab.faults.network_rules import NetworkRules, Rule
from lab.faults.proxy import hosts, ports

_PROXY = "network"
"""Its name as a process."""
_READY_WITHIN_S = 30.0
_POLL_S = 0.05


def command_line(config: ClusterConfig, name: str) -> tuple[str, ...]:
    """How a process is started, which finds the others by the proxy if there is one."""
    words = command_lines.command_line(config, name)
    if not NetworkRules(config.data_dir).exists:
        return words
    return ("env", f"{VARIABLE}={hosts(config)[name]}", *words)


def begin(config: ClusterConfig) -> None:
    """Have all processes meet by a proxy from now on: each is started anew.

    BadUsage, ProcessFailed.
    """
    if cluster.others(config.data_dir):
        raise BadUsage(
            "faults of the network are for a cluster without clones: drop them (`boreal clusters` "
            "lists them), or leave out --data-dir"
        )
    processes = LocalProcesses(config.data_dir)
    NetworkRules(config.data_dir).begin()
    words = (sys.executable, "-P", "-m", "lab.faults.proxy", str(config.data_dir))
    processes.restart(_PROXY, words)
    timeout = LoadAwareTimeout(_READY_WITHIN_S)
    while not _listens(config):
        if timeout.is_over() or not processes.status(_PROXY).alive:
            raise processes.failure(_PROXY, "did not come to stand between the processes")
        time.sleep(_POLL_S)
    _stop(config)
    _start(config)


def end(config: ClusterConfig) -> None:
    """Have them meet as before. Nothing happens if they do."""
    network_rules = NetworkRules(config.data_dir)
    if network_rules.exists:
        _stop(config)  # by the proxy: they have something to tell each other at their end
        network_rules.end()
        LocalProcesses(config.data_dir).stop(_PROXY)
        _start(config)


def _listens(config: ClusterConfig) -> bool:
    """Whether it does at the last address, and so at all."""
    *_, host = hosts(config).values()
    *_, port = ports(config)
    try:
        socket.create_connection((host, port)).close()
    except ConnectionRefusedError:
        return False
    return True


def _stop(config: ClusterConfig) -> None:
    processes, instances = LocalProcesses(config.data_dir), config.instance_names
    # Instances first: their last words are for the storage nodes.
    for group in (instances, [name for name in hosts(config) if name not in instances]):
        processes.stop(*group)


def _start(config: ClusterConfig) -> None:
    processes = LocalProcesses(config.data_dir)
    for name in hosts(config):
        processes.start(name, command_line(config, name))


def rules(action: Action, hit: Sequence[str], towards: Sequence[str]) -> tuple[Rule, ...]:
    """What the weather has to be for it. `towards` nobody: towards everybody else."""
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
            raise Internal(f"{action.kind} is no matter of the network")
