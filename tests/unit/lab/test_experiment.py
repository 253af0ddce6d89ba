"""Goal: experiment files parse as intended, or are rejected with a line and a remedy.

Method: small files with one feature or mistake each, and all built-in experiments.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from boreal.errors import BadUsage
from lab import builtin_experiments
from lab.__main__ import main
from lab.running.deployment_options import DeploymentOptions
from lab.running.runner import VOCABULARY, unsupported
from lab.spec import document
from lab.spec.experiment import ExpectationSpec, Experiment, parse
from lab.spec.faults_spec import Action, FaultKind
from lab.workloads.group import workload

_BEGINNING = """\
duration: 30s
workloads:
  ledger: {clients: 2}
"""
_END = """
expectations:
  - nothing-lost
"""


def _parse(text: str) -> Experiment:
    return parse(text, "mine.yaml", "mine", VOCABULARY)


def _with_faults(faults: str, cluster: str = "{readers: 1}") -> Experiment:
    return _parse(f"cluster: {cluster}\n{_BEGINNING}faults: {faults}{_END}")


@pytest.mark.parametrize("name", builtin_experiments.names())
def test_builtin_experiments_are_valid_and_short(name: str) -> None:
    experiment = builtin_experiments.read(name)
    assert experiment.description
    assert experiment.duration_s <= (120 if experiment.capacity or name == "power-cuts" else 60)


def test_the_manuals_examples_are_good() -> None:
    manual = (Path(__file__).parents[3] / "docs" / "lab.md").read_text()
    examples = re.findall(r"```yaml\n(.*?)```", manual, re.DOTALL)
    assert [len(_parse(each).triggers) for each in examples] == [2, 1, 3, 4, 0, 4]


def test_every_field_is_parsed() -> None:
    found = _parse("""\
        description: no
        cluster:
          readers: 2
        duration: 1min
        workloads:
          payments:
            kind: bank
            clients: 3
            rate: 2.5
            options:
              accounts: 7
              isolation: serializable
        faults:
          - {at: 10s, for: 15s, kill: [zone-a, writer]}
          - every: 8s
            one-of: [{freeze: reader}, {failover: db-2}]
        expectations:
          - sums-are-conserved
          - longest-stall: 2s
    """)
    assert (found.description, found.readers, found.duration_s) == ("no", 2, 60)
    (load,) = found.loads
    assert (load.name, load.kind, load.clients, load.rate) == ("payments", "bank", 3, 2.5)
    assert load.options == {"accounts": 7, "isolation": "serializable"}
    once, again = found.triggers
    assert (once.at_s, once.every_s, again.at_s, again.every_s) == (10, None, 8, 8)
    assert once.choices == (Action(kind=FaultKind.KILL, targets=("zone-a", "writer"), for_s=15),)
    assert [action.kind for action in again.choices] == [FaultKind.FREEZE, FaultKind.FAILOVER]
    assert found.expectations == (
        ExpectationSpec(name="sums-are-conserved", bound=None),
        ExpectationSpec(name="longest-stall", bound=2),
    )


@pytest.mark.parametrize(
    ("faults", "line", "told"),
    [
        ("[{at: 5s, kil: writer}]", 5, "`kill`"),
        ("[{at: 5s, kill: writr}]", 5, "`writer`"),
        ("[{at: 5s, kill: db-7}]", 5, "readers: 1"),
        ("[{at: 5s}]", 5, "kill: writer"),
        ("[{kill: writer}]", 5, "at: 10s"),
        ("[{at: 5, kill: writer}]", 5, "10s"),
        ("[{at: 30s, kill: writer}]", 5, "too late"),
        ("[{at: 5s, for: 9d, kill: writer}]", 5, "3600s"),
        ("[{at: 5s, at: 6s, kill: writer}]", 5, "appears twice"),
        ("[{at: 5s, for: 1s, failover: reader}]", 5, "leave out `for`"),
        ("[{at: 5s, kill: writer, freeze: reader}]", 5, "exactly one of"),
        ("[{at: 5s, full-disk: db-1}]", 5, "storage node"),
        ("[{at: 5s, rotate: writer}]", 5, "secret"),
        ("[{at: 5s, for: 2min, rotate: secret}]", 5, "60s"),
        ("[{at: 5s, for: 1s, expire: tokens}]", 5, "`for` does not go with expire"),
        ("kill", 5, "list"),
        ("\n  - at: 5s\n    kill: [writer, sn-x]", 7, "sn-"),
    ],
)
def test_a_wrong_fault_is_refused_with_its_line(faults: str, line: int, told: str) -> None:
    with pytest.raises(BadUsage) as refusal:
        _with_faults(faults)
    assert refusal.value.message.startswith(f"mine.yaml, line {line}: ")
    assert told in refusal.value.message


def test_an_experiment_can_opt_out_of_auroras_refusals() -> None:
    assert _parse(_BEGINNING + _END).like_aurora is None
    assert _parse(f"cluster: {{like-aurora: false}}\n{_BEGINNING}{_END}").like_aurora is False
    with pytest.raises(BadUsage, match="true or false"):
        _parse(f"cluster: {{like-aurora: maybe}}\n{_BEGINNING}{_END}")


def test_a_reader_is_hit_only_where_there_is_one() -> None:
    for fault in ("kill: reader", "failover: db-1"):
        with pytest.raises(BadUsage, match=r"readers: 1"):
            _with_faults(f"[{{at: 5s, {fault}}}]", cluster="{readers: 0}")


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("", "is empty"),
        ("a: [", "line 1"),
        ("- a", "name: value"),
        ("duration: 30s", "`workloads` is missing"),
        ("a: &x [1]\nb: *x", "line 2: an alias"),
        ("[" * 5000, "levels deep"),
        ("#" * 200_000, "limit"),
        ("\0", "is not valid YAML"),
        (f"{_BEGINNING}{_END}  - longest-stall", "longest-stall: 10s"),
        (f"{_BEGINNING}{_END}  - longest-stal: 1s", "`longest-stall`"),
        (f"{_BEGINNING}{_END}  - sums-are-conserved", "bank"),
        (f"{_BEGINNING}{_END}  - pages-agree: 1", "no bound"),
        (f"{_BEGINNING}{_END}  - nothing-lost", "once"),
        (f"{_BEGINNING.replace('2', '2000')}{_END}", "1 to 200"),
        (f"{_BEGINNING.replace('ledger', 'mine')}{_END}", "needs a `kind:`"),
    ],
)
def test_an_invalid_file_is_refused(text: str, told: str) -> None:
    with pytest.raises(BadUsage) as refusal:
        _parse(text)
    assert refusal.value.message.startswith("mine.yaml")
    assert told in refusal.value.message


@pytest.mark.parametrize(
    ("written", "value"),
    [
        *((word, True) for word in ("true", "True", "TRUE")),
        *((word, False) for word in ("false", "False", "FALSE")),
        *((word, None) for word in ("null", "Null", "NULL", "~")),
        *(("1e3", 1000.0), (".5", 0.5), ("5.", 5.0), ("-2.5E-1", -0.25), ("+08", 8)),
        *(('"False"', "False"), ("no", "no"), ("1e999", "1e999"), (".", ".")),
    ],
)
def test_values_are_read_as_in_yaml_1_2(written: str, value: object) -> None:
    found = document.read(f"a: {written}", "it").plain()["a"]
    assert (found, type(found)) == (value, type(value))


def test_the_list_has_space_after_each_name() -> None:
    listed = CliRunner().invoke(main, ["list"]).output.splitlines()
    assert [line.split()[0] for line in listed] == builtin_experiments.names()


def test_text_stays_text() -> None:
    found = _parse(
        f"description: '[red]<b>'\n{_BEGINNING.replace('ledger', 'no')}".replace(
            "{clients: 2}", "{kind: ledger, options: {a: 12:30, b: yes, c: 2024-01-01, d: '7'}}"
        )
        + _END
    )
    assert found.description == "[red]<b>"
    (load,) = found.loads
    assert load.name == "no"
    assert load.options == {"a": "12:30", "b": "yes", "c": "2024-01-01", "d": "7"}


def _with_script(directory: Path, kind: str = "script") -> str:
    """An experiment in `directory` that runs load.sql, saved with a byte order mark."""
    directory.mkdir(exist_ok=True)
    workloads = f"workloads:\n  {kind}: {{options: {{file: load.sql}}}}\n"
    text = f"duration: 1m30s\n{workloads}expectations: [pages-agree]\n"
    (directory / "mine.yaml").write_text(text, encoding="utf-8-sig")
    return str(directory / "mine.yaml")


def _statements(name: str) -> bytes:
    (load,) = builtin_experiments.read(name).loads
    return workload(load, seed=1).statements.encode()


def test_a_script_is_found_beside_the_experiment_and_else_in_the_current_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    name = _with_script(Path("lab"))
    with pytest.raises(BadUsage, match=r"line 3: .*/lab/load.sql or .*/load.sql"):
        builtin_experiments.read(name)
    Path("load.sql").write_text("select 1")
    assert _statements(name) == b"select 1"
    Path("lab/load.sql").write_text("select 2")
    assert _statements(name) == b"select 2"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
def test_a_script_reaches_the_server_without_its_byte_order_mark(
    tmp_path: Path, encoding: str
) -> None:
    text = "/* a */ select 'é' /* b */"
    (tmp_path / "load.sql").write_text(text, encoding=encoding)
    assert _statements(_with_script(tmp_path)) == text.encode()


@pytest.mark.parametrize("kind", ["script", "pgbench"])
@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"", "is empty"),
        (b"\xef\xbb\xbf\r\n", "is empty"),
        (b"-- select 1;\n/* later\n*/ ;", "is empty"),
        (b"select 1;\nselect '\xe9'", "load.sql, line 2: .* UTF-8"),
        (b"select 1\0", "load.sql, line 1: .* UTF-8"),
    ],
)
def test_a_script_that_cannot_run_is_refused(
    tmp_path: Path, kind: str, content: bytes, said: str
) -> None:
    (tmp_path / "load.sql").write_bytes(content)
    with pytest.raises(BadUsage, match=said):
        builtin_experiments.read(_with_script(tmp_path, kind))


@pytest.mark.parametrize(
    ("cluster", "said"),
    [
        ("cluster:\n\treaders: 1", "line 2 has a tab"),
        ("cluster:\xa0\n  readers: 1", "line 1 has a no-break space"),
        ("cluster: {readers: '1'}", "without quotes"),
    ],
)
def test_invisible_characters_are_reported(cluster: str, said: str) -> None:
    with pytest.raises(BadUsage, match=said):
        _parse(f"{cluster}\n{_BEGINNING}{_END}")


def test_the_engine_comes_from_the_file_unless_another_is_asked_for() -> None:
    assert _with_faults("[]").engine is None
    assert builtin_experiments.read("mysql-ddl-cuts").engine == "mysql"
    assert builtin_experiments.read("mysql-ddl-cuts", "postgres").engine == "postgres"
    with pytest.raises(BadUsage, match=r"line 1: .*`mysql`"):
        _with_faults("[]", "{engine: mysq}")
    assert "--engine postgres" in unsupported(_with_faults("[]", "{engine: mysql}"), "postgres")


@pytest.mark.parametrize(
    "name",
    [name for name in builtin_experiments.names() if not name.startswith(("cold-", "queried-"))],
)
def test_builtin_experiments_run_on_mysql(name: str) -> None:
    assert builtin_experiments.read(name, "mysql").engine == "mysql"


@pytest.mark.parametrize(
    ("load", "told"),
    [
        ("pgbench: {options: {file: mine.yaml}}", "needs PostgreSQL"),
        ("versions:", "needs PostgreSQL"),
        ("append: {options: {isolation: repeatable read}}", "not snapshot isolation"),
    ],
)
def test_what_mysql_cannot_run_is_refused(tmp_path: Path, load: str, told: str) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text(f"{_BEGINNING}  {load}{_END}")
    assert builtin_experiments.read(str(file), "postgres")
    with pytest.raises(BadUsage, match=f"line 4: .*{told}"):
        builtin_experiments.read(str(file), "mysql")


@pytest.mark.parametrize(
    ("words", "by_s"),
    [("fleet, ahead: 30d", 30 * 86400), ("fleet, behind: 1m", -60), ("sn-1", 3600)],
)
def test_a_clock_is_ahead_or_behind(words: str, by_s: int) -> None:
    (trigger,) = _with_faults(f"[{{at: 1s, wrong-clock: {words}}}]").triggers
    assert trigger.choices[0].by_s == by_s


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("power-cut: writer", "target of a power cut"),
        ("kill: fleet", "the fleet can be the target of"),
        ("wrong-clock: fleet, ahead: 1h, behind: 1h", "either"),
        ("freeze: control, stopped: 1s", "goes with slow-process"),
        ("one-of: [{power-cut: fleet}, {mute: writer}]", "cannot be combined"),
    ],
)
def test_wrong_faults_of_the_fleet_are_refused(words: str, why: str) -> None:
    with pytest.raises(BadUsage, match=why):
        _with_faults(f"[{{at: 1s, {words}}}]")


@pytest.mark.parametrize("name", ["power-cuts", "disk-full", "clock-jumps"])
def test_only_a_temporary_fleet_is_hit_as_a_whole(name: str, tmp_path: Path) -> None:
    for against, data_dir in (("local", tmp_path), ("compose", None)):
        options = DeploymentOptions(against=against, data_dir=data_dir, context=None, endpoint=None)
        with pytest.raises(BadUsage, match="does not touch"):
            options.check(builtin_experiments.read(name))
