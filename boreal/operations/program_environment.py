"""The environment that leads a user's program to Boreal, whatever their shell has set.

`boreal exec`, `boreal aws-env`, init scripts, a rehearsal's commands and `boreal.testing` all take
it from `overrides`.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import unquote, urlsplit

from boreal.engines.mysql import client_options
from boreal.local import aws, aws_cli_rules, cluster
from boreal.local.cluster import ClusterConfig
from boreal.system import environment
from boreal.system.environment import Overrides


def api_variables(config: ClusterConfig) -> dict[str, str]:
    """The endpoints, the key and the endpoint rules of the AWS API of a cluster's fleet. The API is
    started if necessary.
    """
    from boreal.operations.aws import serve

    fleet = config.fleet.directory
    variables = serve(cluster.load(fleet)).environment(config.fleet.region)
    if emulator := aws.others(fleet):
        variables = aws.beside(variables, emulator)
    return variables | {"AWS_DATA_PATH": str(aws_cli_rules.write(fleet / aws.NAME, variables))}


@contextmanager
def overrides(
    *, url: str = "", authority: Path | None = None, api: Mapping[str, str] | None = None
) -> Iterator[Overrides]:
    """Yield the changes to this process's environment after which the engine's clients reach the
    database at `url`, and AWS's clients the API with the `api_variables`. Either may be left out.

    `authority` is the fleet's certificate. The changes may name files that end with the context.
    """
    changes = _for_aws(api) if api else {}
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or 0
    user, password = unquote(parts.username or ""), unquote(parts.password or "")
    database = unquote(parts.path.removeprefix("/"))
    if not url:
        yield changes
    elif parts.scheme == "mysql":
        login = {"MYSQL_HOST": host, "MYSQL_TCP_PORT": str(port), "MYSQL_PWD": password}
        login |= {"MYSQL_USER": user, "MYSQL_DATABASE": database}
        with client_options.against_option_files(host, port, password, user) as files:
            yield changes | environment.mysql_overrides() | login | files
    else:
        login = {"PGHOST": host, "PGPORT": str(port), "PGPASSWORD": password}
        login |= {"PGUSER": user, "PGDATABASE": database}
        yield changes | environment.libpq_overrides(authority) | login


def _for_aws(api: Mapping[str, str]) -> Overrides:
    users = os.environ.get("AWS_DATA_PATH", "").split(os.pathsep)
    paths = (api.get("AWS_DATA_PATH"), str(aws_cli_rules.REFUSING), *users)
    return {
        **dict.fromkeys(environment.COMPETING_AWS_VARIABLES),
        **api,
        "AWS_DATA_PATH": os.pathsep.join(dict.fromkeys(filter(None, paths))),
        **environment.aws_overrides(*aws_cli_rules.DOMAINS),
    }
