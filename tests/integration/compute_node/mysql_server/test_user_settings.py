"""Goal: the table of settings agrees with the server, and no accepted value prevents a start.

Method: `UserSettings` drives a real server, as an instance does.
"""

from __future__ import annotations

import ssl
from dataclasses import replace
from types import SimpleNamespace

import pymysql
import pytest

from aws_api.engines.no_effect import FIXED_IN_MYSQL
from boreal.engines.formulas import is_formula
from boreal.engines.mysql.defaults import defaults_of
from boreal.engines.mysql.parameters import OF_THE_AGENT, OF_THE_PLUGIN, PARAMETERS
from boreal.errors import BadUsage
from boreal.model import name_case
from boreal.model.capacity import CapacityRange
from boreal.model.instance_size import Size, write_size
from compute_node.engines.mysql.server import password_rules, query_logs
from compute_node.engines.mysql.server.clients import current_activity
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.engines.mysql.shim import log_tables
from compute_node.server_logs import ROTATE_AT_BYTES
from tests.support.prepared_mysql import run

_SIZED_BY_THE_SERVER = {"table_open_cache", "table_definition_cache"}
_SPELLED_DIFFERENTLY = {"authentication_policy", "updatable_views_with_limit"}


@pytest.fixture
async def settings(server):
    settings = UserSettings(server.config)
    settings.take({})
    with server.own_session() as server.session:
        yield settings
        settings.take({})
        await settings._apply(server)


def shown(server, *names):
    with server.admin() as admin:
        return run(admin, "select " + ", ".join(f"@@global.{name}" for name in names))[0]


def test_the_defaults_are_the_servers(server):
    exempt = (
        _SIZED_BY_THE_SERVER | _SPELLED_DIFFERENTLY | {"performance_schema"}
    )  # on for the agent
    others = OF_THE_AGENT | OF_THE_PLUGIN
    auroras = defaults_of("") | {"sql_mode": ""}  # RDS writes the empty list as 0
    variables = {
        name: each for name, each in PARAMETERS.items() if each.is_variable and name not in others
    }
    for each, value in zip(variables.values(), shown(server, *variables), strict=True):
        default = auroras.get(each.name, each.default)
        is_computed = default == "default" or (each.kind == "integer" and not default)
        if not (is_computed or is_formula(default) or each.name in exempt):
            assert str("" if value is None else value).removesuffix(".0") == default, each.name


def test_the_values_that_groups_accept_are_in_force(server):
    names = (name.replace("-", "_") for name in FIXED_IN_MYSQL)
    assert [*map(str, shown(server, *names))] == [*FIXED_IN_MYSQL.values()]


async def test_an_event_prevents_a_pause_only_while_it_would_run(server, settings):
    mysqld = SimpleNamespace(session=server.session, own_connections=0)
    with server.admin() as admin:
        run(admin, "create database jobs", "create event jobs.e on schedule every 1 day do do 1")
        for scheduler, status, busy in (
            ("off", "enable", ""),
            ("on", "enable", "an event is enabled"),
            ("on", "disable", ""),
        ):
            run(admin, f"set global event_scheduler = {scheduler}", f"alter event jobs.e {status}")
            assert (await current_activity(mysqld)).busy == busy
        run(admin, "drop database jobs")


async def test_the_authentication_policy_decides_for_new_accounts(server, settings):
    def plugin_of_a_new_account():
        with server.admin() as admin:
            run(admin, "create user fresh identified by 'x'")
            server.connect("fresh", "x").close()
            ((plugin,),) = run(admin, "select plugin from mysql.user where user = 'fresh'")
            run(admin, "drop user fresh")
        return plugin

    for plugin, chosen in (("mysql_native_password", True), ("caching_sha2_password", False)):
        settings.take({"authentication_policy": f"*:{plugin}"} if chosen else {})
        await settings._apply(server)
        assert plugin_of_a_new_account() == plugin


async def test_dynamic_settings_apply_and_reset(server, settings):
    chosen = {
        "time_zone": "Asia/Tokyo",
        "character_set_server": "latin1",
        "sql_mode": "ANSI_QUOTES",
        "long_query_time": "0.5",
        "init_connect": "set @a = '\\'; %s'",
    }
    before = shown(server, *chosen, "collation_server", "optimizer_switch")
    settings.take({**chosen, "optimizer_switch": "index_merge=off"})
    await settings._apply(server)
    expected = ("Asia/Tokyo", "latin1", "ANSI_QUOTES", 0.5, chosen["init_connect"])
    assert shown(server, *chosen) == expected
    assert shown(server, "optimizer_switch")[0].startswith("index_merge=off,")
    settings.take({"optimizer_switch": "mrr=on"})
    await settings._apply(server)
    assert shown(server, *chosen, "collation_server", "optimizer_switch") == before


@pytest.mark.parametrize(
    "proposed",
    [
        {"time_zone": "Mars/Olympus"},
        {"collation_server": "utf8mb4_none"},
        {"character_set_server": "latin1", "collation_server": "utf8mb4_bin"},
        {"optimizer_switch": "speed=on"},
        {"innodb_buffer_pool_size": "99999G"},
        {"sync_binlog": "0"},
    ],
)
async def test_an_invalid_value_is_refused_or_else_left_out(server, settings, proposed):
    name = list(proposed)[-1]
    with pytest.raises(BadUsage, match=name):
        await settings.describe(server, proposed, proposed)
    settings.take(proposed)
    await settings._apply(server)
    states = await settings.describe(server, {}, proposed)
    assert [state.name for state in states if state.problem] == [name]


async def test_a_static_setting_awaits_a_restart(server, settings):
    (state,) = await settings.describe(server, {"ngram_token_size": "3"}, ["ngram_token_size"])
    assert (state.value, state.needs_restart, state.awaits_restart) == ("2", True, True)


async def test_tls_can_be_required_where_there_is_tls(server, settings):
    settings.take({"require_secure_transport": "OFF"})
    await settings._apply(server)
    server.connect(ssl_disabled=True).close()
    required = {"require_secure_transport": "ON"}
    settings.take(required)
    await settings._apply(server)
    with pytest.raises(pymysql.OperationalError, match="insecure transport"):
        server.connect(ssl_disabled=True)
    authority = server.config.tls_dir / "ca.crt"
    server.connect(ssl_ca=authority, ssl_verify_cert=True, ssl_verify_identity=True).close()
    without = UserSettings(replace(server.config, tls_dir=None))
    without.take({})
    with pytest.raises(BadUsage, match="needs TLS"):
        await without.describe(None, required, required)


async def test_tls_versions_and_ciphers_apply_at_once(server, settings):
    async def negotiated(chosen, newest=ssl.TLSVersion.TLSv1_3):
        settings.take(chosen)
        await settings._apply(server)
        context = ssl.create_default_context(cafile=server.config.tls_dir / "ca.crt")
        context.maximum_version = newest
        with server.connect(ssl=context) as session:
            return run(session, "show session status like 'Ssl_cipher'")[0][1]

    chosen = {"tls_version": "TLSv1.2", "ssl_cipher": "ECDHE-RSA-AES128-GCM-SHA256"}
    assert await negotiated(chosen) == "ECDHE-ECDSA-AES128-GCM-SHA256"
    chosen = {"tls_version": "TLSv1.3", "tls_ciphersuites": "TLS_AES_128_GCM_SHA256"}
    assert await negotiated(chosen) == "TLS_AES_128_GCM_SHA256"
    with pytest.raises(pymysql.OperationalError):
        await negotiated(chosen, ssl.TLSVersion.TLSv1_2)
    assert await negotiated({}, ssl.TLSVersion.TLSv1_2) == "ECDHE-ECDSA-AES256-GCM-SHA384"
    assert await negotiated({}) == "TLS_AES_256_GCM_SHA384"


@pytest.mark.parametrize("plugin", ["caching_sha2_password", "mysql_native_password"])
async def test_rules_for_passwords_hold_for_users_and_not_for_boreal(server, settings, plugin):
    settings.take({password_rules.SWITCH: "1", "validate_password.length": "12"})
    await settings._apply(server)
    change, weak = "ALTER USER %s IDENTIFIED BY %s", "only small letters, and more than 32 bytes"
    with server.connect() as master:
        with pytest.raises(pymysql.OperationalError, match="policy requirements"):
            run(master, "create user ruled identified by 'Eleven-ch4r'")
        run(master, f"create user ruled identified with {plugin} by 'Twelve-ch4rs'")
        await password_rules.set_password(server.session, change, "ruled", weak)
        server.connect("ruled", weak).close()
        settings.take({})
        await settings._apply(server)
        run(master, "alter user ruled identified by 'x'", "drop user ruled")


async def test_a_mandatory_role_cannot_be_one_of_boreals_accounts(server, settings):
    settings.take({"mandatory_roles": "boreal_admin@localhost"})
    await settings._apply(server)
    assert list(settings._rejected) == ["mandatory_roles"]
    assert shown(server, "mandatory_roles") == ("",)


async def _rotate(server):
    await query_logs.Rotation(server.config, server.binaries.account, server.own_session).rotate()


async def test_a_log_table_is_emptied_only_at_its_limit(server, master, settings, monkeypatch):
    def logged():
        query = "select convert(argument using ascii) from mysql.general_log where argument like %s"
        return [text for (text,) in run(master, query % "'do %'")]

    settings.take({"general_log": "1", "log_output": "TABLE"})
    await settings._apply(server)
    run(master, "do 1")
    await _rotate(server)
    assert logged() == ["do 1"]
    monkeypatch.setattr(log_tables, "MAX_BYTES", 1)
    await _rotate(server)
    run(master, "do 2")
    assert logged() == ["do 2"]


async def test_a_query_log_is_rotated(server, settings):
    settings.take({"general_log": "1"})
    await settings._apply(server)
    log = server.config.log_dir / "general.log"
    with log.open("r+b") as file:
        file.truncate(ROTATE_AT_BYTES)
    await _rotate(server)
    with server.own_session() as session:
        await session.execute("select 'of the agent'")
    shown(server, "port")
    assert "@@global.port" in log.read_text()
    assert "of the agent" not in log.read_text()
    assert max(each.stat().st_size for each in log.parent.glob("general.log.*")) >= ROTATE_AT_BYTES


def test_the_instance_size_decides_the_defaults(server, tmp_path):
    write_size(tmp_path, Size(cpus=1, memory_mib=256))
    options = dict(UserSettings(replace(server.config, data_dir=tmp_path)).options())
    assert options["innodb_buffer_pool_size"] == str(64 * 2**20)
    write_size(tmp_path, Size(cpus=2, memory_mib=16_384))
    options = dict(UserSettings(replace(server.config, data_dir=tmp_path)).options())
    assert options["max_connections"] == "1000"


def test_the_maximum_capacity_decides_the_defaults(server):
    settings = UserSettings(server.config)  # without a size file, as in a container
    settings.take({"innodb_buffer_pool_size": "256M"}, CapacityRange(min_acu=0.5, max_acu=8))
    assert dict(settings.options())["max_connections"] == "1000"
    assert settings.pool_bytes == 256 * 2**20
    assert dict(settings.overrides())["innodb_buffer_pool_size"] == str(128 * 2**20)


@pytest.mark.long
@pytest.mark.parametrize("end", [0, -1], ids=["least", "most"])
async def test_the_server_starts_and_serves_with_every_bound(server, end):
    ends = {
        each.name: str((each.choices or (each.bounds if any(each.bounds) else (0, 1)))[end])
        for each in PARAMETERS.values()
        if (each.kind != "string" or each.choices) and each.name not in OF_THE_PLUGIN
        if not (end and each.name.startswith("performance_schema_"))  # they would take gigabytes
    }
    del ends[name_case.SETTING]  # an instance takes it from the volume
    settings = UserSettings(server.config)
    settings.take(ends | {"innodb_buffer_pool_size": "16M"})
    try:
        server.start(settings)
        with server.own_session() as server.session:
            await settings.start(server)
            states = await settings.describe(server, {}, ends)
        assert [each for each in states if each.problem or each.awaits_restart] == []
        with server.connect() as session:
            run(session, "set sql_big_selects = on")
            assert run(session, "select count(*) > 0 from information_schema.tables") == [(1,)]
    finally:
        server.start()


async def test_read_only_stops_the_master_user_and_events_from_the_start(server, master, settings):
    run(
        master,
        "create table t (n int)",
        "create view v as table t",
        "create function f() returns int begin insert t values (1); return 1; end",
    )
    settings.take({"read_only": "1"})
    server.start(settings)
    writes = """insert t values (1); select f(); insert v select 1; truncate t; drop view v;
        rename table t to u; create user x; create event e on schedule at now() do do 1"""
    with server.connect(database="app") as session, server.admin() as agent:
        for statement in writes.split(";"):
            with pytest.raises(pymysql.OperationalError, match="read-only"):
                run(session, statement)
        assert shown(server, "read_only", "event_scheduler") == (1, "OFF")
        run(agent, "insert app.t values (2)")

        await settings.start(server)
        settings.take({"read_only": "0"})
        await settings._apply(server)
        assert run(session, "do f()", "table t") == [(2,), (1,)]
        assert shown(server, "read_only", "event_scheduler") == (0, "ON")

        run(agent, "set global super_read_only = 1")  # as a reader or an import has it
        await settings._apply(server)
        assert shown(server, "super_read_only") == (1,)
        run(agent, "set global read_only = 0")
    server.started_with = UserSettings(server.config).options()
