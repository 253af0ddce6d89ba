"""Validation of the MySQL settings that users choose. It needs no server.

Only the settings in `parameters.PARAMETERS` may be changed. A static one is checked here in full,
and a dynamic one is applied to the running server, so no value can prevent a start.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from boreal.engines import formulas, tls_ciphers
from boreal.engines.mysql import system_time_zone
from boreal.engines.mysql.parameters import PARAMETERS, Parameter
from boreal.errors import BadUsage
from boreal.model.capacity import SCALE_DOWN_SETTING, parse_scale_down
from boreal.model.eviction import EVICTION_SETTING, parse_eviction_limit
from boreal.model.instance_size import Size
from boreal.model.regions import RPO_SETTING, parse_rpo

Value = int | float | str

_MAX_CHARACTERS: Final = 8192
_TYPICAL_SIZE: Final = Size(cpus=2, memory_mib=16_384)
"""The instance size (db.r6g.large) with which formulas are checked when there is no instance."""
_BOOLEANS: Final = {"0": 0, "off": 0, "false": 0, "1": 1, "on": 1, "true": 1}
_IF_REPLICA: Final = ("{TrueIfReplica}", "{TrueIfClusterReplica}")
"""RDS's values of read_only that are true only on replicas, which are read-only here anyway."""
_INTEGER: Final = re.compile(r"(-?\d{1,20})([kmg]?)", re.ASCII | re.IGNORECASE)
_UNITS: Final = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30}
_FLOAT: Final = re.compile(r"\d{1,20}(\.\d{0,20})?|\.\d{1,20}", re.ASCII)

_REASONS: Final = (
    (r"server_audit_.*", "Boreal has no audit log"),
    (
        r"aws_default_.*|aurora_.*_s3_.*",
        "Boreal has no statements for S3, Lambda or other services",
    ),
    (
        r"(binlog|replicate)_(wild_)?(do|ignore)_.*",
        "readers need every change, and a cluster cannot replicate from an outside source",
    ),
    (r"max_binlog_cache_size", "a start must read a transaction's binlog, so it is always 4 GiB"),
    (r"completion_type", "a COMMIT in the binlog or of Boreal's own sessions must only commit"),
    (
        r"innodb_ft_aux_table",
        "it names a table, which an instance may not have yet when it applies the setting",
    ),
    (r"innodb_monitor_.*", "Boreal's metrics are computed from InnoDB's counters"),
    (r"query_cache_.*|tx_isolation", "only version 2 of Aurora MySQL has it"),
    (
        r"sync_binlog|(sql_)?log_bin.*|innodb_flush_log_at_.*|max_binlog_.*",
        "a commit is durable when its binlog is on four of six storage nodes",
    ),
    (r"binlog_.*", "readers and integrations depend on the binlog's format and order"),
    (
        r".*(gtid|replica|slave|relay_log|read_only).*|server_(id|uuid)|rpl_.*",
        "readers replicate the writer's binlog, and Boreal sets each instance's role",
    ),
    (
        r"innodb_(flush|doublewrite|log_|redo_|undo_|page_size|checksum|change_buffer|use_).*",
        "the volume stores InnoDB's redo and pages; the local files are a cache",
    ),
    (r".*storage_engines?", "the volume stores InnoDB tables only"),
    (r".*encrypt.*|keyring.*", "the volume is encrypted instead"),
    (r"ssl_.*|tls_.*", "instances use Boreal's certificates: see `boreal docs connecting`"),
    (
        r".*(dir|directory|directories|_file|_path)|plugin.*|log_error|secure_file_priv",
        "an instance's files are where Boreal lays them out",
    ),
    (
        r"port|socket|bind_address|skip_networking|admin_.*|mysqlx.*",
        "clients reach every instance at the endpoints, which must find it",
    ),
    (r"partial_revokes|skip_grant_tables", "it protects Boreal's own accounts"),
    (r"aurora_(version|server_id)", "drivers use it to detect Aurora"),
    (r"aurora_.*", "it controls a feature that only Aurora has"),
)
"""Patterns of the names of refused settings, each with a specific reason for the error message."""


def _tls_12_ciphers(text: str) -> str:
    ciphers = tls_ciphers.for_ecdsa("ssl_cipher", text, has_cbc=False) if text else ""
    if ciphers.endswith(tls_ciphers.TLS_13_SUITES):
        raise BadUsage("ssl_cipher is for TLS 1.2. List the suites of 1.3 in tls_ciphersuites")
    return ciphers


_PARSERS: Final[Mapping[str, Callable[[str], Value]]] = {
    "ssl_cipher": _tls_12_ciphers,
    RPO_SETTING: lambda text: parse_rpo(text) or -1,
    SCALE_DOWN_SETTING: parse_scale_down,
    EVICTION_SETTING: parse_eviction_limit,
}


def refusal(name: str) -> str | None:
    """The reason why users may not change the setting `name`; None if they may."""
    if name in PARAMETERS:
        return None
    return reason_for(name) or "it is not among the modifiable settings: see `boreal docs settings`"


def reason_for(name: str) -> str | None:
    """The specific reason why Boreal fixes or lacks a setting that is not modifiable; None if there
    is none.
    """
    spelled = name[:100].replace("-", "_")
    return next((why for pattern, why in _REASONS if re.fullmatch(pattern, spelled)), None)


def parse(items: Iterable[str]) -> dict[str, str]:
    """Split NAME=VALUE items. Names become lower case with underscores, as MySQL shows them."""
    chosen: dict[str, str] = {}
    for item in items:
        name, equals, value = item.partition("=")
        if not (name.strip() and equals):
            raise BadUsage(f"a setting is given as NAME=VALUE, not {item!r}")
        chosen[name.strip().lower().replace("-", "_")] = value.strip()
    return chosen


def admit(chosen: Mapping[str, str]) -> None:
    """Raise BadUsage for a reserved or unknown setting, or an invalid value."""
    for name, text in chosen.items():
        if (name, value_of(name, text, _TYPICAL_SIZE)) == ("binlog_format", "STATEMENT"):
            raise BadUsage(
                "binlog_format cannot be STATEMENT: Boreal logs only rows, so a tool that has a "
                "replica run its statements, like pt-table-checksum, would find no difference. "
                "Use ROW"
            )


def value_of(name: str, text: str, size: Size) -> Value:
    """Validate a setting's text, and convert it to the server's value on an instance of that size.

    Raises BadUsage for a reserved or unknown setting, or an invalid value.
    """
    if why := refusal(name):
        raise BadUsage(f"{name} cannot be changed: {why}")
    if len(text) > _MAX_CHARACTERS or not text.isprintable():
        raise BadUsage(
            f"the value of {name} must be one line of at most {_MAX_CHARACTERS} characters"
        )
    if name in _PARSERS:
        return _PARSERS[name](text)
    if name == system_time_zone.SETTING and not system_time_zone.is_known(text):
        raise BadUsage(f"{name} cannot be {text[:100]!r}: give a name from tzdata, like Asia/Tokyo")
    parameter = PARAMETERS[name]
    value: Value | None
    match parameter.kind:
        case "boolean":
            value = _BOOLEANS.get("0" if text in _IF_REPLICA else text.lower())
        case "integer" | "float":
            value = _number(parameter, text, size)
        case "string":
            value = _choice(parameter, text) if parameter.choices else text
        case "list":
            value = _list(parameter, text)
    if value is None:
        raise BadUsage(f"{name} cannot be {text[:100]!r}: allowed values are {parameter.allowed}")
    return value


def _number(parameter: Parameter, text: str, size: Size) -> int | float | None:
    low, high = parameter.bounds
    number: int | float
    if formulas.is_formula(text):  # it must do for every instance size
        cpus = max(round(size.cpus), 1)
        number = formulas.evaluate(
            text, memory_bytes=size.memory_mib * 2**20, cpus=cpus, rounds_log=True
        )
        return min(max(number, low), high)
    if parameter.kind == "float" and _FLOAT.fullmatch(text):
        number = float(text)
    elif found := _INTEGER.fullmatch(text):
        number = int(found[1]) * _UNITS[found[2].lower()]
    else:
        return None
    least, most = parameter.wider_bounds or parameter.bounds
    return min(max(number, low), high) if least <= number <= most else None


def _choice(parameter: Parameter, text: str) -> str | None:
    return next((each for each in parameter.choices if each.lower() == text.lower()), None)


def _list(parameter: Parameter, text: str) -> str | None:
    # RDS writes the empty sql_mode as 0.
    if (parameter.name, text) in {("sql_mode", ""), ("sql_mode", "0"), ("tls_ciphersuites", "")}:
        return ""
    words = [_choice(parameter, word.strip()) for word in text.split(",")]
    if parameter.name == "tls_version":  # version 3 takes older ones, which MySQL 8.4 lacks
        words = ["TLSv1.2" if each in {"TLSv1", "TLSv1.1"} else each for each in words]
    separator = ":" if parameter.name == "tls_ciphersuites" else ","
    return None if None in words else separator.join(dict.fromkeys(filter(None, words)))
