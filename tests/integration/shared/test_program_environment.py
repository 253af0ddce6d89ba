"""Goal: no option file leads a client of MySQL or MariaDB to another server than the cluster.

Method: two sockets on loopback stand for the cluster and for the user's server. The real clients
run with a program's environment, and the test notes at which socket they arrive.
"""

import select
import socket
import subprocess
from pathlib import Path

import pytest

from boreal.engines.downloads import cached_download
from boreal.engines.mysql import client_options
from boreal.engines.mysql.installation import client_program
from boreal.operations.program_environment import overrides
from boreal.system.environment import for_client
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S

pytestmark = needs("mariadb")


@pytest.fixture
def servers():
    with (
        socket.create_server(("127.0.0.1", 0)) as cluster,
        socket.create_server(("127.0.0.1", 0)) as other,
    ):
        yield {"cluster": cluster, "other": other}


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(cached_download("any").parents[1]))
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


@pytest.fixture
def elsewhere(servers):
    return f"host = 127.0.0.1\nport = {servers['other'].getsockname()[1]}\n"


@pytest.fixture
def reached(servers):
    def run(client, *arguments, **variables):
        """Return the name of the server that the client connects to, or else its error."""
        program = client if client == "mariadb" else client_program(client)
        url = f"mysql://boreal:secret@127.0.0.1:{servers['cluster'].getsockname()[1]}/boreal"
        with (
            overrides(url=url) as changes,
            subprocess.Popen(
                [program, *arguments],
                env=for_client(changes | variables),
                stdin=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            ) as process,
        ):
            ready, _, _ = select.select([*servers.values(), process.stderr], [], [], TIMEOUT_S)
            for name, server in servers.items():
                if server in ready:
                    server.accept()[0].close()
                    process.kill()
                    return name
            error = process.stderr.readline()
            process.kill()
            return error

    return run


@pytest.mark.parametrize("variable", ["MYSQL_HOME", "MARIADB_HOME"])
@pytest.mark.parametrize("client", ["mysql", "mariadb"])
def test_the_file_that_a_variable_names_is_not_read(
    home, elsewhere, reached, monkeypatch, client, variable
):
    (home / "my.cnf").write_text(f"[client]\n{elsewhere}")
    monkeypatch.setenv(variable, str(home))
    assert reached(client) == "cluster"


@pytest.mark.parametrize(
    ("own", "included"),
    [
        ("[client]\n{elsewhere}", ""),
        ("[mysqld]\n[MySQL]\n{elsewhere}", ""),
        ("!include {home}/conf.d/more.cnf\n", "[client]\n{elsewhere}"),
        ("!includedir {home}/conf.d\n", "[client-server]\n{elsewhere}"),
    ],
)
def test_a_server_in_the_home_directory_is_never_reached(home, elsewhere, reached, own, included):
    (home / ".my.cnf").write_text(own.format(home=home, elsewhere=elsewhere))
    (home / "conf.d").mkdir()
    (home / "conf.d" / "more.cnf").write_text(included.format(elsewhere=elsewhere))
    assert reached("mysql") == "cluster"
    assert "names another server. Add --no-defaults" in reached("mariadb")
    assert reached("mariadb", "--no-defaults") == "cluster"


def test_a_file_that_gives_clients_no_server_stops_none(home, elsewhere, reached, monkeypatch):
    others = f"[mysqld]\n{elsewhere}[client_production]\n{elsewhere}"
    (home / ".my.cnf").write_text(f"[mysql]\nvertical\n# host = old\n{others}")
    monkeypatch.setenv("MYSQL_GROUP_SUFFIX", "_production")
    assert reached("mysql") == reached("mariadb") == "cluster"


def test_without_option_files_a_program_can_choose_another_server(servers, reached):
    port = str(servers["other"].getsockname()[1])
    assert reached("mysql", MYSQL_TCP_PORT=port) == "other"


def test_the_login_file_ends_with_the_context(home):
    (home / ".my.cnf").touch()
    with overrides(url="mysql://boreal:secret@127.0.0.1:1/boreal") as changes:
        file = Path(changes[client_options.LOGIN_FILE_VARIABLE])
        assert file.exists()
    assert not file.exists()
