"""Compares a running PostgreSQL's configuration with the defaults of the new cluster."""

from __future__ import annotations

import re
from collections.abc import Mapping

from boreal.engines.differences.postgres_defaults import DEFAULTS
from boreal.engines.postgres.settings import LEAST, LOGICAL_REPLICATION
from data_import.postgres.server import Server, explained
from data_import.source import OTHER_SETTINGS, Finding, left_behind

_OF_RESULTS = (
    *("array_nulls", "bytea_output", "datestyle", "default_text_search_config"),
    *("default_transaction_isolation", "extra_float_digits", "intervalstyle", "lc_monetary"),
    *("lc_numeric", "lc_time", "search_path", "standard_conforming_strings", "timezone"),
    *("transform_null_equals", "xmlbinary", "xmloption"),
)
"""The settings that change the result of a statement."""
_SWITCHED_ON = (
    *("idle_in_transaction_session_timeout", "idle_session_timeout", "lock_timeout"),
    *("statement_timeout", "transaction_timeout", "max_prepared_transactions", "rds.force_ssl"),
)
"""The settings that matter if the source has them and the new cluster has them at zero."""
_OFF = frozenset({"0", "off"})
_SETTINGS = """select pg_catalog.lower(name), setting, boot_val from pg_catalog.pg_settings
    where source not in ('database', 'user', 'database user', 'client')"""
"""A query for the server's own values. Those of databases and roles are copied, and hide them."""
_SYNONYMS = {r"(etc/)?(utc|uct|gmt|universal|zulu)": "utc", r"posix|c\.utf-?8": "c"}


def check_settings(server: Server, defaults: Mapping[str, str]) -> list[Finding]:
    """Return a finding that names the settings under which clients would get other results from
    the new cluster. A setting that is not in `defaults` has PostgreSQL's default there.
    """
    with explained("PostgreSQL"), server.connect() as source:  # `session` would override them
        found = source.execute(_SETTINGS).fetchall()
    differing = []
    for name, theirs, built_in in found:
        ours = defaults.get(name, built_in)
        is_lost = name in _SWITCHED_ON and theirs not in _OFF and ours in _OFF
        if is_lost or (name in _OF_RESULTS and _normalized(theirs) != _normalized(ours)):
            differing.append(f"{name}={theirs} (here {ours})")
    return [left_behind(OTHER_SETTINGS, differing)] if differing else []


def instead_of_auroras(server: Server) -> dict[str, str]:
    """Return the server's values of the settings for which Aurora has another default, so that its
    physical copy behaves as it does.
    """
    with explained("PostgreSQL"), server.connect() as source:
        found = {name: value for name, value, _ in source.execute(_SETTINGS)}
    found[LOGICAL_REPLICATION] = str(int(found["wal_level"] == "logical"))
    found.pop("client_encoding", None)  # it is this session's
    theirs = {each.name: found[each.name] for each in DEFAULTS if each.name in found}
    return {name: x for name, x in theirs.items() if name not in LEAST or int(x) >= LEAST[name]}


def _normalized(value: str) -> str:
    value = value.lower().replace(" ", "")
    return next((same for names, same in _SYNONYMS.items() if re.fullmatch(names, value)), value)
