"""Goal: files and options that run programs are validated, and a command leaves no process.

Method: small files, `boreal rehearse` without a running cluster, and shell commands.
"""

import signal
import subprocess
import sys

import pytest
from click.testing import CliRunner

from boreal.errors import BadUsage
from boreal.local.cluster import CLUSTERS
from lab import __main__ as experiment_command
from lab import builtin_experiments
from lab.application import execution
from lab.rehearse import __main__ as rehearse
from lab.rehearse.scenarios import SCENARIOS
from lab.results import verdicts
from lab.running.deployment_options import DeploymentOptions
from lab.running.runner import VOCABULARY
from lab.spec.application_spec import ApplicationSpec
from lab.spec.experiment import parse
from lab.workloads.command import Command
from tests.support.lab.processes import is_running
from tests.support.waiting import until

_FILE = """\
application: {run: ./my-server, stale-dns: 2s, silent: true}
workloads:
  orders: {kind: command, options: {run: "curl -f localhost\\rtrue"}}
faults: [{at: 10s, reboot: writer}]
expectations: [errors-end: 30s]
"""


def _parse(text):
    return parse(text, "mine.yaml", "mine", VOCABULARY)


def _command(run, **options):
    return Command(name="check", options={"run": run, **options}, seed=1)


def test_a_file_may_have_only_faults():
    experiment = _parse("faults: [{at: 3s, for: 4s, freeze: writer}]")
    assert (experiment.duration_s, experiment.loads) == (8, ())
    assert verdicts.judge(experiment.expectations, (), {}, has_workloads=False) == ()


@pytest.mark.parametrize("verb", ["check", "show"])
def test_the_commands_of_a_file_are_printed(tmp_path, verb):
    (file := tmp_path / "mine.yaml").write_text(_FILE)
    expected = ApplicationSpec(run="./my-server", stale_dns_s=2, silent=True)
    assert builtin_experiments.read(str(file)).application == expected
    printed = CliRunner().invoke(experiment_command.main, [verb, str(file)]).stderr
    assert "the application runs ./my-server" in printed
    assert "workload orders runs 'curl -f localhost\\rtrue'" in printed


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("run: ./my-server, ", "", "line 1: the application needs a command"),
        ("silent: true", "silent: yes", "true or false"),
        ("errors-end: 30s", "errors-end", "needs a number of seconds"),
        ("at: 10s", "every: 10s", "`duration` is missing"),
        ("reboot: writer", "reboot: sn-1", "not a process or role"),
        ("reboot: writer", "power-cut: fleet", "cannot be combined with `application`"),
        ("kind: command", "kind: command, rate: {0s: 1, 5s: 2}", "one rate"),
        ('run: "', 'timeout: soon, run: "', "line 3: .* no duration"),
        ('run: "', 'timeout: "', "line 3: .* needs a command"),
    ],
)
def test_mistakes_are_refused(tmp_path, old, new, why):
    (file := tmp_path / "mine.yaml").write_text(_FILE.replace(old, new))
    with pytest.raises(BadUsage, match=why):
        builtin_experiments.read(str(file))


def test_faults_on_a_clone_spare_the_processes_of_the_fleet(tmp_path):
    for directory in (tmp_path, tmp_path / CLUSTERS / "trial"):
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "cluster.json").touch()
    zone_lost = builtin_experiments.read("zone-lost")
    DeploymentOptions(data_dir=tmp_path, cluster="main").check(zone_lost)
    clone = DeploymentOptions(data_dir=tmp_path, cluster="trial")
    for name in SCENARIOS:
        clone.check(builtin_experiments.read(f"rehearse-{name}"))
    with pytest.raises(BadUsage, match="affects the whole fleet"):
        clone.check(zone_lost)


@pytest.mark.parametrize(
    "option",
    ["--check= ", "--within=30", "--scenario=fire", "--cluster=", "--database=d", "no-such"],
)
def test_wrong_options_are_refused_before_anything_starts(option):
    words = ["rehearse", "--check=false", option, "--", "true"]
    assert CliRunner().invoke(rehearse.main, words).exit_code == 2


def test_a_cluster_of_a_fleet_that_does_not_exist_names_the_remedy(tmp_path):
    words = ["rehearse", f"--data-dir={tmp_path}", "--cluster=main", "--check=false", "--", "true"]
    assert "`boreal up`" in CliRunner().invoke(rehearse.main, words).stderr


def test_the_scenarios_reach_idle_sessions_and_requests_in_flight():
    killed, silent = (
        SCENARIOS[name].experiment(ApplicationSpec(run="true"), (), 30)
        for name in ("killed-writer", "silent-writer")
    )
    assert killed.application.closes_idle_sessions
    assert silent.application.silent
    assert silent.triggers[0].choices[0].stalls_s > 0


def test_every_check_runs(tmp_path, monkeypatch):
    given = []
    monkeypatch.setattr(
        rehearse, "run_scenarios", lambda experiments, *_: given.append(experiments) or ()
    )
    options = ("--check=read", "--check=write", "--json", f"--report-dir={tmp_path}")
    CliRunner().invoke(rehearse.main, ["rehearse", *options, "--", "true"])
    assert [load.options["run"] for load in given[0]["reboot"].loads] == ["read", "write"]


def test_a_check_that_needs_no_application_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(execution, "_PREDECESSOR_S", 0)
    start = execution.started(ApplicationSpec(run="true"), tmp_path, [_command("true")], print)
    with pytest.raises(BadUsage, match="succeeds before the application has started"), start:
        pytest.fail("the application was started")


@pytest.mark.parametrize(
    ("end", "timeout", "error"),
    [
        ("true", "1min", ""),
        ("echo no >&2; exit 7", "1min", "exit code 7: no"),
        ("wait", "1s", "no answer in 1 s"),
    ],
)
def test_a_command_is_judged_by_its_exit_and_leaves_no_child(tmp_path, end, timeout, error):
    file = tmp_path / "pid"
    assert _command(f"sleep 600 & echo $! > {file}; {end}", timeout=timeout).attempt() == error
    until(lambda: not is_running(int(file.read_text())), "the command's child to end")


def test_a_command_and_its_child_end_when_the_lab_is_killed(tmp_path):
    file = tmp_path / "pids"
    command = f"sleep 600 & echo $$ $! > {file}; kill -KILL $PPID; wait"
    program = (
        "import sys; from lab.application.process_group import SHELL, ProcessGroup\n"
        "with ProcessGroup((*SHELL, sys.argv[1]), sys.stdout.buffer) as group: group.process.wait()"
    )
    lab = subprocess.run([sys.executable, "-c", program, command], check=False)
    assert lab.returncode == -signal.SIGKILL
    pids = [int(word) for word in file.read_text().split()]
    until(lambda: not any(map(is_running, pids)), "the command and its child to end")
