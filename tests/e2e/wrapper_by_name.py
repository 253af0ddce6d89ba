"""AWS's Python wrapper as a program under `boreal exec`, where alone AWS-style names resolve.

With its default plugins and the server's name verified, it prints the instance that it is connected
to, and then who it is with an IAM token. After a line of input it expects a failover, and prints
the instance again.
"""

from __future__ import annotations

import os
import sys
from urllib.parse import unquote, urlsplit

from aws_advanced_python_wrapper import AwsWrapperConnection, release_resources
from aws_advanced_python_wrapper.errors import FailoverSuccessError


def ask(session, question):
    with session.cursor() as cursor:
        cursor.execute(question)
        return cursor.fetchall()[0][0]


def main(authority, iam_user):
    url = urlsplit(os.environ["DATABASE_URL"])
    options = {"host": url.hostname, "port": url.port, "autocommit": True}
    options["topology_refresh_ms"] = 600_000  # its monitor stays idle, however slow the machine is
    if url.scheme == "mysql":
        from mysql.connector import Connect as connect  # noqa: N813

        who, user = "select @@aurora_server_id", "select substring_index(user(), '@', 1)"
        options |= {"ssl_ca": authority, "ssl_verify_cert": True, "ssl_verify_identity": True}
    else:
        from psycopg import Connection

        connect = Connection.connect
        who, user = "select aurora_db_instance_identifier()", "select user"
        options |= {"sslmode": "verify-full", "sslrootcert": authority}

    login = {"user": url.username, "password": unquote(url.password)}
    with AwsWrapperConnection.connect(connect, **options, **login) as session:
        print(ask(session, who), flush=True)
        with AwsWrapperConnection.connect(
            connect, **options, user=iam_user, plugins="iam"
        ) as by_token:
            print(ask(by_token, user), flush=True)
        input()
        try:
            ask(session, "select 1")
        except FailoverSuccessError:
            print(ask(session, who), flush=True)
    release_resources()


if __name__ == "__main__":
    main(*sys.argv[1:])
