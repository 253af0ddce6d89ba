"""Goal: a setting of PostgreSQL is taken, or refused at once with a reason that helps.

Method: the real PostgreSQL looks at the values; a cluster's settings outlive the process.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from boreal.engines.formulas import evaluate
from boreal.engines.postgres.settings import (
    admit,
    check,
    evaluated,
    parse,
    refusal,
)
from boreal.errors import BadUsage, CorruptData
from boreal.model.instance_size import Size
from boreal.model.settings_store import FILE, MAX_SETTINGS, SettingsStore
from boreal.system.memory import memory_limit_bytes
from tests.support.stock_postgres import laid_out


def test_what_is_given_is_taken_apart() -> None:
    given = ["work_mem=64MB", " Search_Path = a, b ", "my.option=x=y", "log_line_prefix="]
    assert parse(given) == {
        "work_mem": "64MB",
        "search_path": "a, b",
        "my.option": "x=y",
        "log_line_prefix": "",
    }
    for wrong in ("work_mem", "=64MB", ""):
        with pytest.raises(BadUsage, match="NAME=VALUE"):
            parse([wrong])


@pytest.mark.parametrize(
    "name",
    [
        *("fsync", "recovery_target_lsn", "ssl_key_file", "wal_level", "Synchronous_Standby_Names"),
        *("include", "INCLUDE_DIR", "include_if_exists", "db_user_namespace"),
        *("app.settings.jwt_secret", "a.b$", "work-mem", " fsync", "a.b = 1\nfsync", "#a", ""),
    ],
)
def test_what_boreal_depends_on_is_refused_with_the_reason(name: str) -> None:
    why = refusal(name)
    assert why is not None
    with pytest.raises(BadUsage, match=why):
        admit({name: "on"})


def test_a_value_is_a_line() -> None:
    admit({"work_mem": "64MB"})
    for wrong in ("x\nfsync = off", "x" * 10_000, "\0"):
        with pytest.raises(BadUsage, match="line"):
            admit({"search_path": wrong})


def test_postgres_itself_looks_at_values() -> None:
    engine = laid_out()
    text = "C:\\new\\'s ''# \\"
    given = {"max_connections": "0200", "max_wal_senders": "0x10", "WORK_MEM": "1.5 MB"}
    given |= {"bonjour_name": text, "my.option": "it's", "auto_explain.log_min_duration": "1s"}
    found = check(engine, {**given, "shared_preload_libraries": 'vector, "plpgsql"'})
    understood = {"max_connections": "128", "max_wal_senders": "16", "work_mem": "1536"}
    understood |= {"bonjour_name": text, "auto_explain.log_min_duration": "1000"}
    assert {name: found[name].value for name in understood} == understood
    for name, value, reason in [
        ("work_mem", "plenty", 'invalid value for parameter "work_mem": "plenty"'),
        ("work_mem", "1", "outside the valid range"),
        ("shared_preload_libraries", "vector, ../vector", "no library '../vector'"),
        ("no_such", "1", 'unrecognized configuration parameter "no_such"'),
        ("pg_stat_statements.track", "most", "Available values: none, top, all"),
        ("session_preload_libraries", "no_such", "could not access file"),
        ("shared_buffers", "7TB", "MB of shared memory"),
        ("max_connections", "19", "at least 20"),
        ("reserved_connections", "100", "must be less than"),
        ("ssl_ciphers", "HIGH", "list ciphers by name"),
        ("ssl_max_protocol_version", "TLSv1.1", "no client could connect"),
        ("rds.accepted_password_auth_method", "md5", "or scram"),
        ("rds.force_ssl", "2", "Boolean"),
    ]:
        with pytest.raises(BadUsage, match=reason):
            check(engine, {"statement_timeout": "1s", name: value})


@pytest.mark.parametrize(
    ("formula", "value"),
    [
        ("LEAST({DBInstanceClassMemory/9531392},5000)", 1802),
        ("GREATEST({log(DBInstanceClassMemory/21474836480)*600},200)", 200),
        ("SUM({DBInstanceClassMemory/12038},-50003)", 1_377_133),
        ("GREATEST({DBInstanceClassMemory/63963136*1024},65536)", 268 * 1024),
        ("GREATEST(${DBInstanceVCPU/2}, 8)", 8),
        ("{log(DBInstanceClassMemory/1073741824)*1000}", 4000),
    ],
)
def test_formulas_are_evaluated(formula: str, value: int) -> None:
    assert evaluate(formula, memory_bytes=16 * 1024**3, cpus=2) == value


@pytest.mark.parametrize(
    "formula",
    ["{Memory/2}", "{1/0}", "log(0)", "LEAST()", "{2**99}", "LEAST({1},2", "{4}MB", "{1} # 2"],
)
def test_a_formula_without_a_value_is_refused(formula: str) -> None:
    with pytest.raises(BadUsage, match="cannot be evaluated"):
        evaluate(formula, memory_bytes=1, cpus=1)


def test_only_numeric_settings_have_formulas() -> None:
    text = {"app.json": "{1}", "log_line_prefix": "{DBInstanceVCPU}"}
    chosen = {**text, "max_connections": "{DBInstanceVCPU}", "work_mem": "{DBInstanceVCPU*512}"}
    values = evaluated(laid_out(), chosen, Size(cpus=4, memory_mib=1024))
    assert values == {**text, "max_connections": "100", "work_mem": "2048"}


def test_values_for_a_class_are_fitted_to_the_settings_bounds_and_the_machine() -> None:
    size = Size(cpus=2, memory_mib=8 * memory_limit_bytes() // 2**20)
    chosen = {"shared_buffers": str(4 * memory_limit_bytes() // 8192), "work_mem": "{1-2}"}
    values = evaluated(laid_out(), chosen, size)
    assert values == {"shared_buffers": str(memory_limit_bytes() // 2 // 8192), "work_mem": "64"}


def test_they_outlive_the_process(tmp_path: Path) -> None:
    chosen = SettingsStore(tmp_path)
    assert chosen.settings == {}
    chosen.change({"work_mem": "64MB", "jit": "off"})
    chosen.change({"Work_Mem": "32MB"}, reset=["JIT", "never_set"])
    assert SettingsStore(tmp_path).settings == chosen.settings == {"work_mem": "32MB"}
    with pytest.raises(BadUsage, match="at most"):
        chosen.change({f"my.n{n}": "" for n in range(MAX_SETTINGS)})
    assert SettingsStore(tmp_path).settings == {"work_mem": "32MB"}
    (tmp_path / FILE).write_text("[1]")
    with pytest.raises(CorruptData, match="settings"):
        SettingsStore(tmp_path)
