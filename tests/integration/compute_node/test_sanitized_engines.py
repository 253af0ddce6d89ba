"""Goal: the sanitizers detect faults of a library in a stock server, and a report fails the test.

Method: the servers load libraries with known faults, which are built as Boreal's sanitized ones.
"""

import subprocess

import psycopg
import pytest

from boreal.engines.majors import DEFAULT, MAJORS
from tests.support.mysql_server import mysql_binaries
from tests.support.sanitized_engines import (
    EXTENSION,
    FAULTS,
    SEPARATE_CHUNKS,
    postgres_headers,
    sanitized_build,
)
from tests.support.stock_postgres import stock_postgres
from tests.support.waiting import TIMEOUT_S

_AGENT_SESSION_OF_2_0 = """
    #include "extension.h"
    #include "miscadmin.h"

    bool is_agent_session(void)
    {
        return MyProcPort && MyProcPort->hba && MyProcPort->hba->auth_method == uaPeer;
    }
"""


@pytest.fixture
def build():
    with sanitized_build() as build:
        yield build


def crash_postgres(build, major, statement, **settings):
    environment = {"LD_PRELOAD": build.preload}
    with (
        stock_postgres(settings, postgres=major.bundled, environment=environment) as server,
        pytest.raises(psycopg.OperationalError),
    ):
        server.run(statement)


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize(
    ("major", "fault", "error"),
    [
        (17, "read_after_pfree", "heap-use-after-free"),
        long(16, "read_after_pfree", "heap-use-after-free"),
        long(18, "read_after_pfree", "heap-use-after-free"),
        long(17, "read_after_reset", "heap-use-after-free"),
        long(17, "read_beyond_chunk", "heap-buffer-overflow"),
        long(17, "overflow", "signed-integer-overflow"),
    ],
)
def test_a_fault_in_postgres_is_reported(build, major, fault, error):
    flags = (f"-DFAULT={fault}", postgres_headers(major))
    library = build.library("fault", *flags, SEPARATE_CHUNKS, FAULTS)
    crash_postgres(build, MAJORS[major], f"load '{library}'")
    with pytest.raises(pytest.fail.Exception, match=f"SUMMARY: .* {error} .*faults.c"):
        build.check()


def test_a_fault_in_mysql_is_reported_if_only_the_library_is_preloaded(build):
    flags = ("-DFAULT=read_after_my_free", postgres_headers(DEFAULT.number))
    library, mysql = build.library("fault", *flags, FAULTS), mysql_binaries()
    subprocess.run(
        [mysql.tool("mysqld"), "--version"],
        env=mysql.environment({"LD_PRELOAD": str(library)}),
        timeout=TIMEOUT_S,
        check=False,
    )
    with pytest.raises(pytest.fail.Exception, match=r"heap-use-after-free .* read_after_my_free"):
        build.check()


@pytest.mark.long
def test_a_read_of_the_hba_line_after_the_login_is_reported(build, tmp_path):
    faulty = tmp_path / "agent_session.c"
    faulty.write_text(_AGENT_SESSION_OF_2_0)
    sources = [faulty if each.name == faulty.name else each for each in EXTENSION.glob("*.c")]
    extension = build.extension(DEFAULT.number, sources)
    crash_postgres(build, DEFAULT, "create table t ()", shared_preload_libraries=str(extension))
    with pytest.raises(pytest.fail.Exception, match=r"heap-use-after-free .* is_agent_session"):
        build.check()
