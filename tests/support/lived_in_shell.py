"""The shell of someone who already uses Aurora: a proxy, AWS profiles, and clients' settings.

They all point to stock servers or to a proxy on loopback, which count what reaches them.
"""

import os
import socketserver
import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

from boreal.engines.downloads import cached_download
from boreal.engines.mysql.installation import client_program
from boreal.local.ports import free_ports
from boreal.security import certificates
from tests.support.mysql_server import stock_mysql
from tests.support.prepared_mysql import run
from tests.support.stock_postgres import stock_postgres
from tests.support.waiting import TIMEOUT_S


class _Refusal(socketserver.StreamRequestHandler):
    def handle(self):
        self.server.requests.append(self.rfile.readline())
        self.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")


@contextmanager
def refusing_proxy():
    """Yield a proxy's URL, and the list of the first lines of its requests."""
    with socketserver.TCPServer(("127.0.0.1", 0), _Refusal) as server:
        server.requests = []
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}", server.requests
        finally:
            server.shutdown()
            thread.join()


class Shell:
    def __init__(self, home, variables, visits):
        self.home, self.variables = home, variables
        self.visits = visits
        """Counts the connections to the user's servers, and the requests to the proxy."""

    def run(self, script):
        """Run a bash script with a hardened umask, and return its standard output."""
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=self.home,
            env=self.variables,
            umask=0o027,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=3 * TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


def _postgres_settings(home, port):
    certificates.issue(home / "company", [])
    files = home / ".postgresql"
    files.mkdir()
    for name in ("root.crt", "root.crl", "postgresql.crt"):  # the last lacks its key
        (files / name).write_bytes((home / "company" / "ca.crt").read_bytes())
    address = f"host=127.0.0.1\nhostaddr=127.0.0.1\nport={port}\nuser=postgres\n"
    (home / ".pg_service.conf").write_text(f"[staging]\n{address}sslmode=verify-full\n")
    return {
        "PGSERVICE": "staging",
        "PGHOSTADDR": "127.0.0.9",
        "PGPORT": str(port),
        "PGUSER": "postgres",
        "PGPASSWORD": "real",
        "PGDATABASE": "staging",
        "PGSSLMODE": "verify-full",
        "PGSSLROOTCERT": str(files / "root.crt"),
        "PGTARGETSESSIONATTRS": "standby",
        "PGREQUIREAUTH": "gss",
        "PGTZ": "America/New_York",
        "PGDATESTYLE": "SQL, DMY",
        "PGCLIENTENCODING": "LATIN1",
    }


def _mysql_settings(home, port):
    (home / ".my.cnf").write_text(
        f"[client]\nhost=127.0.0.1\nport={port}\nuser=root\npassword=real\n"
        f"ssl-mode=VERIFY_IDENTITY\nssl-ca={home}/company/ca.crt\n[mysql]\nvertical\n"
    )
    editor = [client_program("mysql_config_editor"), "set", "--host=127.0.0.1", f"--port={port}"]
    subprocess.run(editor, env={"HOME": str(home)}, check=True, timeout=TIMEOUT_S)
    return {"MYSQL_HOST": "127.0.0.1", "MYSQL_TCP_PORT": str(port), "MYSQL_PWD": "real"}


def _aws_settings(home, url):
    (home / ".aws").mkdir()
    (home / ".aws" / "config").write_text(
        "[profile work]\nregion = us-east-1\nservices = own\n"
        "aws_access_key_id = AKIAMADEUPMADEUP0000\naws_secret_access_key = made-up\n"
        f"[services own]\nrds =\n  endpoint_url = {url}\n"
    )
    return {"AWS_PROFILE": "work", "AWS_CA_BUNDLE": str(home / "company" / "ca.crt")}


@contextmanager
def lived_in_shell(home):
    """Yield a `Shell` whose home directory is `home`, and which has this `boreal` on its PATH."""
    (port,) = free_ports(1)
    listening = {"listen_addresses": "127.0.0.1,127.0.0.9", "port": str(port)}
    with (
        stock_postgres(listening | {"log_connections": "on"}) as postgres,
        stock_mysql() as mysql,
        mysql.connect() as watcher,
        refusing_proxy() as (proxy, requests),
    ):

        def visits():
            log = (postgres.socket_directory / "postgres.log").read_text()
            ((_, sessions),) = run(watcher, "show global status like 'Connections'")
            return Counter(
                postgres=log.count("received: host=127."), mysql=int(sessions), proxy=len(requests)
            )

        variables = {
            **{name: value for name, value in os.environ.items() if name.lower() != "no_proxy"},
            **dict.fromkeys(("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"), proxy),
            **_postgres_settings(home, port),
            **_mysql_settings(home, mysql.port),
            **_aws_settings(home, proxy),
            "HOME": str(home),
            "XDG_CACHE_HOME": str(cached_download("any").parents[1]),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        }
        yield Shell(home, variables, visits)
