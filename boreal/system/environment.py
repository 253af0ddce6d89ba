"""What Boreal inherits from the shell and the home directory of whoever runs it.

That shell may have a proxy, AWS profiles, and libpq's and MySQL's settings for real databases. None
of those may lead a connection to another server, or change an answer.

- A fleet's processes get `for_process`: no client's settings, and no `BOREAL_*` variables.
- Boreal's own PostgreSQL sessions use `own_conninfo`. Its MySQL drivers read no settings, and its
  gRPC channels use no proxy (`NO_GRPC_PROXY`).
- A client or an application that Boreal starts gets `for_client`, which keeps the settings for the
  display and the session, and the proxy for other hosts than this one.
- A user's program also gets `boreal.operations.program_environment`, which names the server.
- AWS's CLI and SDKs lose `COMPETING_AWS_VARIABLES`, and get `aws_overrides`. The endpoint variables
  of services that Boreal lacks, such as AWS_ENDPOINT_URL_S3, still apply.
- The source of an import is the user's own server, so that connection inherits everything.

The object store's credentials are for the replicator and the warehouse, and for the control plane,
which restarts them. They are never written to a file: they pass from process to process in memory.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from boreal.names import CONTROL, ENVIRONMENT_PREFIX, REPLICATOR, SERVICE_ENDPOINTS, WAREHOUSE

type Overrides = dict[str, str | None]
"""Changes to an environment. None removes the variable."""

NO_GRPC_PROXY: Final = ("grpc.enable_http_proxy", 0)
"""A channel's option. gRPC would send even loopback connections to $https_proxy."""

_PROXIES: Final = frozenset({"http_proxy", "https_proxy", "all_proxy"})
_LOOPBACK: Final = ("localhost", "127.0.0.1")

_NO_FILE: Final = "/nonexistent/boreal"
"""A path that does not exist. An empty one would make libpq read the home directory's file."""
_LIBPQ_DEFAULTS: Final = {
    **dict.fromkeys(("hostaddr", "options", "requirepeer"), ""),
    **dict.fromkeys(("sslcrldir", "ssl_max_protocol_version"), ""),
    **dict.fromkeys(("passfile", "sslrootcert", "sslcrl"), _NO_FILE),
    **dict.fromkeys(("sslmode", "channel_binding"), "prefer"),
    **dict.fromkeys(("sslcertmode", "gssencmode", "load_balance_hosts"), "disable"),
    **dict.fromkeys(("min_protocol_version", "max_protocol_version"), "3.0"),
    "client_encoding": "UTF8",
    "require_auth": "!gss",  # an empty list would refuse every method
    "sslnegotiation": "postgres",
    "ssl_min_protocol_version": "TLSv1.2",
    "target_session_attrs": "any",
}
"""The parameters that libpq would otherwise take from a variable, a service or a file."""

_LIBPQ_SERVER_CHOICE: Final = frozenset(
    {
        *("PGHOST", "PGHOSTADDR", "PGPORT", "PGDATABASE", "PGSERVICE", "PGTARGETSESSIONATTRS"),
        *("PGLOADBALANCEHOSTS", "PGMINPROTOCOLVERSION", "PGMAXPROTOCOLVERSION", "PGUSER"),
        *("PGPASSWORD", "PGCHANNELBINDING", "PGREQUIREAUTH", "PGREQUIREPEER", "PGREQUIRESSL"),
    }
)
"""The variables that say which server libpq reaches, and how it logs in."""
_MYSQL_SERVER_CHOICE: Final = (
    *("MYSQL_HOST", "MYSQL_TCP_PORT", "MYSQL_UNIX_PORT", "MYSQL_PWD", "MARIADB_HOST"),
    *("MYSQL_HOME", "MARIADB_HOME", "MYSQL_GROUP_SUFFIX", "MYSQL_TEST_LOGIN_FILE"),
)
"""The variables that choose a server or an option file for the clients of MySQL and MariaDB."""
_ENCRYPTION_PREFIXES: Final = ("PGSSL", "PGGSS", "PGKRB")
_CLIENT_PREFIXES: Final = ("PG", "MYSQL_", "LIBMYSQL_")

AWS_PROFILES: Final = ("AWS_DEFAULT_PROFILE", "AWS_PROFILE")
_SAVED_PROFILE: Final = "AWS_PROFILE_FOR_BOREAL_ARCHIVE"
STORE_PROFILES: Final = (*AWS_PROFILES, _SAVED_PROFILE)
"""The variables that name the profile for an object store, in order. The last keeps the user's
choice after `boreal aws-env` has unset the others.
"""
COMPETING_AWS_VARIABLES: Final = (
    *AWS_PROFILES,
    *("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_EXPIRATION", "AWS_ACCOUNT_ID"),
    *SERVICE_ENDPOINTS,
)
"""The variables that would outrank Boreal's key or endpoint, or belong to another key."""
AWS_SWITCHES: Final = dict.fromkeys(
    ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"),
    "false",
)
"""The settings that rule out a custom endpoint. They are set, because a profile may have them."""

_STORE_PREFIXES: Final = (f"{ENVIRONMENT_PREFIX}_ARCHIVE_", "AWS_", "GOOGLE_", "AZURE_")
_FOR_EVERY_PROCESS: Final = frozenset({f"{ENVIRONMENT_PREFIX}_PORTS", "AWS_EC2_METADATA_DISABLED"})
_OF_AWS_ENV: Final = (
    *SERVICE_ENDPOINTS,
    *AWS_SWITCHES,
    "AWS_DATA_PATH",
    "AWS_ENDPOINT_URL",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
)


def for_process(name: str, store: Mapping[str, str] | None = None) -> dict[str, str]:
    """The environment for starting the process `name`, derived from the caller's.

    `store` replaces the caller's object store variables.
    """
    # The caller's BOREAL_* variables may describe another cluster.
    withheld = (f"{ENVIRONMENT_PREFIX}_", *_STORE_PREFIXES, *_CLIENT_PREFIXES)
    environment = {
        key: value
        for key, value in os.environ.items()
        if key in _FOR_EVERY_PROCESS or not key.startswith(withheld)
    }
    if name in {CONTROL, REPLICATOR, WAREHOUSE}:
        environment |= store or store_variables(os.environ)
    return environment


def for_client(given: Mapping[str, str | None], authority: Path | None = None) -> dict[str, str]:
    """The environment for a program that is to reach the server that the `given` variables or its
    arguments name. `authority` is as for `libpq_overrides`.
    """
    changes = libpq_overrides(authority) | mysql_overrides() | proxy_exceptions()
    changed = {**os.environ, **changes, **given}
    return {name: value for name, value in changed.items() if value is not None}


def libpq_overrides(authority: Path | None) -> Overrides:
    """The changes after which none of the user's settings chooses libpq's server or its login.

    libpq verifies every server against the home directory's root certificate, if there is one. The
    fleet's `authority` then takes its place.
    """
    changes: Overrides = {
        name: None
        for name in os.environ
        if name in _LIBPQ_SERVER_CHOICE or name.startswith(_ENCRYPTION_PREFIXES)
    }
    replacements = {
        "root.crt": {"PGSSLROOTCERT": str(authority or _NO_FILE)},
        "root.crl": {"PGSSLCRL": os.devnull},
        "postgresql.crt": {"PGSSLCERTMODE": "disable"},
    }
    # Other drivers read these variables too, and fail for a missing file.
    for file, variables in replacements.items():
        if is_at_home(f".postgresql/{file}"):
            changes |= variables
    return changes


def mysql_overrides() -> Overrides:
    """The changes after which none of the user's variables chooses a MySQL client's server."""
    return dict.fromkeys(_MYSQL_SERVER_CHOICE)


def proxy_exceptions(*hosts: str) -> dict[str, str]:
    """The variables that keep HTTP clients from asking the user's proxy for loopback or `hosts`;
    empty without a proxy.
    """
    if not any(value and name.lower() in _PROXIES for name, value in os.environ.items()):
        return {}
    had = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    if had == "*":  # most clients know the asterisk only by itself
        return {}
    exceptions = dict.fromkeys(filter(None, (*had.split(","), *_LOOPBACK, *hosts)))
    return dict.fromkeys(("no_proxy", "NO_PROXY"), ",".join(exceptions))


def aws_overrides(*hosts: str) -> dict[str, str]:
    """The variables that AWS's clients need besides Boreal's endpoint and key. `hosts` are reached
    without the user's proxy, as loopback is.
    """
    profile = next(filter(None, map(os.environ.get, AWS_PROFILES)), "")
    saved = {_SAVED_PROFILE: profile} if profile else {}
    return AWS_SWITCHES | saved | proxy_exceptions(*hosts)


def aws_overrides_script(*hosts: str) -> str:
    """Shell commands that have the effect of `aws_overrides` in whichever shell runs them later."""
    direct = ",".join((*_LOOPBACK, *hosts))
    saving = (
        f'[ -z "${{{name}-}}" ] || export {_SAVED_PROFILE}="${name}"' for name in AWS_PROFILES
    )
    lines = (
        *reversed([*saving]),
        'no_proxy="${no_proxy:-${NO_PROXY-}}"',
        f'[ "$no_proxy" = "*" ] || no_proxy="{direct}${{no_proxy:+,$no_proxy}}"',
        'NO_PROXY="$no_proxy"; export no_proxy NO_PROXY',
        *(f"export {name}={value}" for name, value in AWS_SWITCHES.items()),
    )
    return "".join(f"{line}\n" for line in lines)


def is_at_home(name: str) -> bool:
    """Whether the home directory has a file of that name."""
    # Path's methods raise if the account has no home, or cannot read it.
    return os.path.exists(os.path.expanduser(f"~/{name}"))  # noqa: PTH110, PTH111


def own_conninfo(conninfo: str = "", **parameters: str | int | None) -> str:
    """Complete a libpq connection string for one of Boreal's servers, so that no variable, service
    or file of the user applies. `parameters` that are not None override those of `conninfo`.
    """
    from psycopg.conninfo import conninfo_to_dict, make_conninfo  # takes a tenth of a second

    return make_conninfo("", **_libpq_defaults() | conninfo_to_dict(conninfo, **parameters))


@cache
def _libpq_defaults() -> dict[str, str | int | None]:
    """The entries of `_LIBPQ_DEFAULTS` that psycopg's libpq knows."""
    from psycopg import pq

    known = {option.keyword.decode() for option in pq.Conninfo.parse(b"")}
    return {name: value for name, value in _LIBPQ_DEFAULTS.items() if name in known}


def store_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """The variables that configure an object store, its credentials among them."""
    return {
        key: value
        for key, value in environment.items()
        if key.startswith(_STORE_PREFIXES) and key not in _FOR_EVERY_PROCESS
    }


def renewed(had: Mapping[str, str], callers: Mapping[str, str]) -> dict[str, str]:
    """Merge the object store variables that a process `had` with the caller's, for its restart. The
    caller's replace only those of the same prefix.

    What `boreal aws-env` sets is for Boreal's own API, and replaces nothing.
    """
    given = store_variables(callers)
    both = {**had, **given}
    endpoint = both.get(f"{_STORE_PREFIXES[0]}ENDPOINT") or both.get("AWS_ENDPOINT_URL_S3", "")
    if given.get("AWS_ENDPOINT_URL", "").rstrip("/") not in ("", endpoint.rstrip("/")):
        given = {key: value for key, value in given.items() if key not in _OF_AWS_ENV}
    replaced = tuple(each for each in _STORE_PREFIXES if any(key.startswith(each) for key in given))
    return {key: value for key, value in had.items() if not key.startswith(replaced)} | given


def store_variables_of(pid: int | None) -> dict[str, str]:
    """The object store variables that a running process was started with; empty if it is gone."""
    import psutil

    try:
        return store_variables(psutil.Process(pid).environ()) if pid else {}
    except psutil.Error:
        return {}
