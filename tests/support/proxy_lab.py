"""The lab's ledger and isolation checks, with their clients behind a proxy."""

from __future__ import annotations

from rich.console import Console

from lab import builtin_experiments, runner
from lab.deployments.local import LocalDeployment
from lab.display import Display
from lab.result import VerdictStatus

_EVERY_S = 7
_EXPERIMENT = """\
cluster: {{readers: 1}}
duration: {duration}s
workloads:
  ledger: {{clients: 8, rate: 60}}
  bank: {{clients: 6, rate: 30}}
  append: {{clients: 6, rate: 30, options: {{isolation: serializable}}}}
faults: [{faults}]
expectations: [nothing-lost, one-writer, sums-are-conserved, consistent, enough-happened: 100]
"""


def run_lab_through(cluster, host, port, failovers, directory):
    """Half of the failovers are planned. In the others the writer is killed."""

    class Proxied(LocalDeployment):
        def dsn(self):
            return super().dsn().replace(f"127.0.0.1:{cluster.port}", f"{host}:{port}")

    kinds = ("failover: reader", "kill: writer")
    faults = ", ".join(f"{{at: {2 + n * _EVERY_S}s, {kinds[n % 2]}}}" for n in range(failovers))
    file = directory / "proxied.yaml"
    file.write_text(_EXPERIMENT.format(duration=failovers * _EVERY_S, faults=faults))
    deployment, display = Proxied(cluster.config), Display(Console())
    assert host in deployment.dsn()
    with deployment.connected():
        result = runner.run(builtin_experiments.read(str(file)), 1, deployment, display, "")
    display.verdicts(result)
    assert result.holds is VerdictStatus.PASSED
    assert len(result.faults) == failovers
