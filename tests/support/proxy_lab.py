"""The lab's ledger and isolation checks, with their clients behind a proxy."""

from __future__ import annotations

from rich.console import Console

from lab import builtin_experiments
from lab.deployments.local import LocalDeployment
from lab.results.result import VerdictStatus
from lab.running import runner
from lab.running.display import Display

_EXPERIMENT = """\
cluster: {readers: 1}
duration: 12s
workloads:
  ledger: {clients: 8, rate: 60}
  bank: {clients: 6, rate: 30}
  append: {clients: 6, rate: 30, options: {isolation: serializable}}
faults: [{at: 2s, failover: reader}, {at: 9s, kill: writer}]
expectations: [nothing-lost, one-writer, sums-are-conserved, consistent, enough-happened: 100]
"""


def run_lab_through(cluster, host, port, failovers, directory):
    """Half of the failovers are planned. In the others the writer is killed.

    A run has one of each, and ends when the cluster is healthy. In one long schedule, a busy
    machine would still be restarting an instance when the next faults are due.
    """

    class Proxied(LocalDeployment):
        def dsn(self):
            return super().dsn().replace(f"127.0.0.1:{cluster.port}", f"{host}:{port}")

    file = directory / "proxied.yaml"
    file.write_text(_EXPERIMENT)
    deployment, display = Proxied(cluster.config), Display(Console())
    assert host in deployment.dsn()
    with deployment.connected():
        for seed in range(failovers // 2):
            result = runner.run(builtin_experiments.read(str(file)), seed, deployment, display, "")
            display.verdicts(result)
            assert result.holds is VerdictStatus.PASSED
            assert len(result.faults) == 2
