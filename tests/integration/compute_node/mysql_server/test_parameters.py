"""Goal: every modifiable parameter, and every default of a version, is in force.

Method: a real server starts with the settings, and its variables are compared with them.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from boreal.engines.mysql import system_time_zone
from boreal.engines.mysql.defaults import defaults_of
from boreal.engines.mysql.parameters import OF_THE_AGENT, OF_THE_PLUGIN, PARAMETERS, PASSWORD_RULES
from boreal.model.capacity import CapacityRange
from boreal.model.instance_class import size_of_class
from boreal.model.instance_size import Size, write_size
from compute_node.engines.mysql.server import configuration
from compute_node.engines.mysql.server.user_settings import UserSettings
from tests.support.prepared_mysql import run

_TESTED_ELSEWHERE = {
    *OF_THE_AGENT,
    *OF_THE_PLUGIN,
    *PASSWORD_RULES,
    system_time_zone.SETTING,
    "read_only",
    "lower_case_table_names",
}
_DEFAULTS = defaults_of("")
_CHOSEN = {
    "authentication_policy": "*:mysql_native_password",
    "block_encryption_mode": "aes-256-cbc",
    "character_set_connection": "latin1",
    "character_set_server": "latin1",
    "collation_connection": "latin1_bin",
    "collation_server": "latin1_bin",
    "init_connect": "do 1",
    "innodb_buffer_pool_size": "134217728",
    "innodb_ft_server_stopword_table": "app/not_there_yet",
    "innodb_ft_user_stopword_table": "app/not_there_yet",
    "innodb_monitor_enable": "module_dml",
    "lc_time_names": "de_DE",
    "mandatory_roles": "everybody",
    "max_connections": "300",
    "optimizer_switch": "index_merge=off",
    "optimizer_trace": "enabled=on",
    "optimizer_trace_features": "greedy_search=off",
    "optimizer_trace_offset": "-5",
    "performance_schema": "1",
    "performance_schema_instrument": "wait/io/file/%=COUNTED",
    "sql_mode": "ANSI_QUOTES",
    "ssl_cipher": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "table_open_cache": "1000",
    "time_zone": "Asia/Tokyo",
}
_OTHER_SIGNS = {
    "innodb_monitor_enable": """select status = 'enabled' from information_schema.innodb_metrics
        where name = 'dml_reads'""",
    "performance_schema_instrument": """select max(timed = 'YES') = 0
        from performance_schema.setup_instruments where name like 'wait/io/file/%'""",
    "sysdate_is_now": "select sysdate(6) = now(6)",
    "updatable_views_with_limit": "select @@global.updatable_views_with_limit = 'NO'",
}
"""For the settings that no variable shows as they are given."""
_CONSUMER = "performance_schema_consumer_"


def _other_value(parameter):
    """A valid value that is not the default."""
    default, (low, high) = _DEFAULTS.get(parameter.name, parameter.default), parameter.bounds
    if parameter.kind == "boolean":
        return "0" if default == "1" else "1"
    if parameter.choices:
        return next(each for each in parameter.choices if each != default)
    if not default:
        return str(min(high, 230))
    candidates = (int(default) * 2, int(default) // 2, low + 1, low)
    return str(next(each for each in candidates if low <= each <= high and each != int(default)))


def _is_in_force(admin, name, value):
    if name.startswith(_CONSUMER):
        consumer = (
            f"performance_schema.setup_consumers where name = '{name.removeprefix(_CONSUMER)}'"
        )
        return run(admin, f"select enabled from {consumer}") == [("YES",)]
    if name in _OTHER_SIGNS:
        return run(admin, _OTHER_SIGNS[name]) == [(1,)]
    ((shown,),) = run(admin, f"select @@global.{name}")
    shown = str(shown).removesuffix(".0")
    return shown.startswith(value) if "=" in value else shown == value


async def test_every_parameter_is_in_force_and_the_dynamic_ones_reset(server):
    chosen = {
        name: _CHOSEN.get(name) or _other_value(parameter)
        for name, parameter in PARAMETERS.items()
        if name not in _TESTED_ELSEWHERE
    }
    settings = UserSettings(server.config)
    settings.take(chosen)
    try:
        server.start(settings)
        with server.own_session() as server.session, server.admin() as admin:
            run(admin, "set sql_big_selects = on, max_execution_time = 0")
            await settings.start(server)
            assert {x: chosen[x] for x in chosen if not _is_in_force(admin, x, chosen[x])} == {}
            states = await settings.describe(server, {}, chosen)
            assert [each for each in states if each.problem or each.awaits_restart] == []

            settings.take({})
            await settings._apply(server)
            assert settings._rejected == {}
            assert {x for x in chosen if _is_in_force(admin, x, chosen[x])} == {
                x for x in chosen if PARAMETERS[x].is_static
            }
    finally:
        server.start()


async def test_limits_on_statements_do_not_hold_for_the_agent(server):
    settings = UserSettings(server.config)
    settings.take({"max_join_size": "1", "sql_select_limit": "1", "character_set_results": "sjis"})
    try:
        await settings._apply(server)
        with server.own_session() as session:
            assert len(await session.execute("select 'ä' from mysql.user a, mysql.user b")) > 1
            assert await session.execute("select 'ä'") == [("ä",)]
    finally:
        settings.take({})
        await settings._apply(server)


def _options(server, chosen=(), capacity=None, **changes):
    settings = UserSettings(server.config)
    settings.reconfigure(replace(server.config, **changes))
    settings.take(dict(chosen), capacity)
    return dict(settings.options())


def test_only_version_84_requires_tls(server):
    name = "require_secure_transport"
    assert _options(server)[name] == "1"
    assert _options(server, {name: "OFF"})[name] == "0"
    assert name not in _options(server, aurora_version="3.08.2")
    assert name not in _options(server, tls_dir=None)


def test_max_connections_is_that_of_awss_tables(server, tmp_path):
    def limit(size, capacity=None):
        write_size(tmp_path, size)
        return int(_options(server, (), capacity, data_dir=tmp_path)[name])

    name, tiny = "max_connections", Size(cpus=1, memory_mib=256)
    classes = {"t4g.medium": 90, "t4g.large": 135, "r6g.large": 1000, "r6g.12xlarge": 6000}
    classes |= {"r6g.16xlarge": 6000, "r5.24xlarge": 7000, "x2g.large": 2000}
    assert {each: limit(size_of_class(f"db.{each}")) for each in classes} == classes
    by_acu = {1: 90, 4: 135, 8: 1000, 16: 2000, 128: 5000}
    assert {acu: limit(tiny, CapacityRange(min_acu=0.5, max_acu=acu)) for acu in by_acu} == by_acu
    assert limit(tiny) == 45


@pytest.mark.parametrize(("switch", "digests"), [({}, "1000"), ({"performance_schema": "1"}, "7")])
def test_a_reader_keeps_its_lock_instrumentation(server, switch, digests):
    chosen = {"performance_schema_max_metadata_locks": "0", "performance_schema_digests_size": "7"}
    config = replace(server.config, settings=tuple((chosen | switch).items()))
    options = configuration.settings_of(config, server.binaries, writer=False)
    assert [options[name] for name in chosen] == ["-1", digests]
