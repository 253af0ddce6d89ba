"""Goal: no setting of the user's shell leads a connection away from Boreal, and the others stay.

Method: libpq itself lists its variables, so a new release's variable fails here until it is sorted.
"""

import pytest
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict

from boreal.names import CONTROL
from boreal.system import environment

LIBPQ = {
    option.envvar.decode(): option.keyword.decode()
    for option in pq.Conninfo.parse(b"")
    if option.envvar
}
OF_THE_SESSION = {"PGOPTIONS", "PGAPPNAME", "PGCLIENTENCODING", "PGCONNECT_TIMEOUT", "PGPASSFILE"}


@pytest.fixture(autouse=True)
def no_proxy(monkeypatch):
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


def test_a_client_keeps_only_the_sessions_variables_and_a_process_none(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in LIBPQ:
        monkeypatch.setenv(name, "the user's")
    assert LIBPQ.keys() & environment.for_client({}).keys() == OF_THE_SESSION
    assert not LIBPQ.keys() & environment.for_process(CONTROL).keys()


def test_an_own_connection_leaves_libpq_nothing_to_look_up():
    given = conninfo_to_dict(environment.own_conninfo("postgresql://a:b@127.0.0.1:1/c"))
    unused = {"sslcert", "sslkey", "sslsni", "sslcompression", "krbsrvname", "gsslib"}
    harmless = {"service", "application_name", "connect_timeout", "gssdelegation"}
    assert set(LIBPQ.values()) - given.keys() == unused | harmless


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, None),
        ({"https_proxy": "http://proxy"}, "localhost,127.0.0.1"),
        ({"ALL_PROXY": "http://proxy", "NO_PROXY": ".corp,localhost"}, ".corp,localhost,127.0.0.1"),
        ({"http_proxy": "http://proxy", "no_proxy": "*"}, "*"),
    ],
)
def test_a_client_keeps_the_proxy_for_other_hosts(monkeypatch, variables, expected):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    inherited = environment.for_client({})
    assert inherited.get("no_proxy") == expected
    assert all(inherited[name] for name in variables)
