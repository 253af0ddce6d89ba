"""Goal: MySQL settings are checked without a server, and a refusal gives its reason.

Method: examples.
"""

from __future__ import annotations

import pytest

from boreal.engines.mysql.binlog import plugin_options
from boreal.engines.mysql.parameters import PARAMETERS
from boreal.engines.mysql.settings import admit, parse, value_of
from boreal.errors import BadUsage
from boreal.model.instance_size import Size

SIZE = Size(cpus=2, memory_mib=1024)


def test_names_are_normalized():
    assert parse([" Wait-Timeout = 5", "init_connect=a=b"]) == {
        "wait_timeout": "5",
        "init_connect": "a=b",
    }
    with pytest.raises(BadUsage, match="NAME=VALUE"):
        parse(["wait_timeout"])


def test_a_stored_format_of_statements_keeps_the_binlog_and_is_shown_as_rows():
    stored = {"binlog_format": value_of("binlog_format", "statement", SIZE)}
    assert plugin_options(stored)["aurora_binlog_format"] == "ROW"


def test_every_default_is_valid():
    admit({name: each.default for name, each in PARAMETERS.items() if each.default})


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("autocommit", "Off", 0),
        ("max_allowed_packet", "16M", 16 * 2**20),
        ("long_query_time", ".25", 0.25),
        ("innodb_buffer_pool_size", "{DBInstanceClassMemory*3/4}", 768 * 2**20),
        ("max_connections", "{DBInstanceVCPU}", 20),
        ("transaction_isolation", "read-committed", "READ-COMMITTED"),
        ("sql_mode", "ansi, traditional", "ANSI,TRADITIONAL"),
        ("sql_mode", "0", ""),
        ("thread_stack", "262144", 2**20),
        ("read_only", "{TrueIfClusterReplica}", 0),
        ("temptable_max_mmap", "LEAST(4294967296,{AllocatedStorage*3/100})", 64_424_509),
        ("tls_version", "TLSv1.1,TLSv1.2", "TLSv1.2"),
        ("ssl_cipher", "DHE-RSA-AES256-SHA", "ECDHE-ECDSA-AES256-GCM-SHA384"),
    ],
)
def test_values(name, text, value):
    assert value_of(name, text, SIZE) == value


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("sync_binlog", "0", "four of six"),
        ("super_read_only", "0", "readers replicate"),
        ("init_file", "x", "files are where"),
        ("loose_sync_binlog", "0", "not among"),
        ("max_connections", "0", "1-50000"),
        ("max_connections", "1e3", "1-50000"),
        ("ssl_cipher", "HIGH", "by name"),
        ("ssl_cipher", "TLS_AES_128_GCM_SHA256", "tls_ciphersuites"),
        ("autocommit", "2", "0,1"),
        ("binlog_format", "statement", "pt-table-checksum"),
        ("sql_mode", "ANSI,", "allowed values"),
        ("character_set_server", "utf16", "allowed values"),
        ("system_time_zone", "Mars/Olympus", "from tzdata"),
        ("system_time_zone", "../zoneinfo/UTC", "from tzdata"),
        ("time_zone", "UTC\nlog_bin=0", "one line"),
    ],
)
def test_refusals(name, text, reason):
    with pytest.raises(BadUsage, match=reason):
        admit({name: text})
