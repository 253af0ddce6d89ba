"""Finds the statements that leave state in a MySQL session or read it, by their keywords. Pure.

As on AWS, the bodies of stored programs are not examined when they are called.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from db_proxy.connection import Settings
from db_proxy.keywords import Keywords

MAX_SETTINGS: Final = 32
_TRACKED: Final = frozenset(
    b"""autocommit auto_increment_increment names charset character_set_client
    character_set_connection character_set_database character_set_filesystem character_set_results
    character_set_server collation_connection collation_server interactive_timeout
    net_write_timeout sql_mode time_zone transaction_isolation transaction_read_only
    wait_timeout""".split()
)
"""The variables that AWS lets a client set without a pin."""

_HINTS: Final = Keywords(
    b"""set use kill lock flush temporary prepare handler xa drop rows row warnings errors
    diagnostics insert replace call load"""
)
"""One is in every statement with an effect, unless that has `@` or an executable comment."""
_OTHER: Final = rb"|`[^`]*+`?|(?P<comment>(?:#|--(?=[\0- ]))[^\n]*+|/\*(?!!).*?(?:\*/|\Z))"
_LITERAL: Final = {
    True: re.compile(rb"""'(?:[^'\\]++|\\.?)*+'?|"(?:[^"\\]++|\\.?)*+"?""" + _OTHER, re.DOTALL),
    False: re.compile(rb"""'[^']*+'?|"[^"]*+"?""" + _OTHER, re.DOTALL),
}
"""By whether a backslash escapes."""
_START: Final = rb"(?:\A|;)\s*+"
_PINS: Final = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (rb"/\*!", "The statement has an executable comment"),
        (_START + rb"(?:lock|flush)\b", "The client ran LOCK or FLUSH"),
        (_START + rb"(?:prepare|handler|xa)\b", "The client ran PREPARE, HANDLER or XA"),
        (_START + rb"(?:use|drop\s++(?:database|schema))\b", "The default database may change"),
        (_START + rb"set\s++(?:transaction|role|resource)\b", "The client ran SET"),
        (rb"\bcreate\s++temporary\b", "The client created a temporary table"),
        (rb"\bget_lock\s*+\(", "The client called GET_LOCK"),
        (rb"\bsql_calc_found_rows\b", "The client used SQL_CALC_FOUND_ROWS"),
        (rb"\b(?:found_rows|row_count)\s*+\(", "The client called FOUND_ROWS or ROW_COUNT"),
        (rb"\blast_insert_id\s*+\(\s*+[^)]", "The client set LAST_INSERT_ID"),
    )
)
_SETS_VARIABLE: Final = re.compile(_START + rb"set\b|(?<![@'])@(?!@)")
_NEXT_TRANSACTION: Final = re.compile(rb"@@transaction_(?:isolation|read_only)\s*+:?=")
_MAY_INSERT: Final = re.compile(rb"\b(?:insert|replace|load|(call))\s")
_READS_WARNINGS: Final = re.compile(
    rb"\bshow\s++(?:count\s*+\(\s*+\*\s*+\)\s*+)?(?:warnings|errors)\b"
    rb"|@@(?:session\.)?(?:warning|error)_count\b"
)
_READS_COUNTS: Final = re.compile(
    rb"\b(?:found_rows|row_count)\s*+\(|\bget\s[\w\s]{0,20}diagnostics\b"
)
_READS_INSERT_ID: Final = re.compile(rb"\blast_insert_id\b|@@(?:session\.)?identity\b")
_USE: Final = re.compile(rb"(?i)\s*+use(?:\s*+`([ -_a-~]++)`|\s++([\w$]++))[\s;]*+")
_KILL: Final = re.compile(rb"\s*+kill\s++(?:(query)\s++|connection\s++)?([0-9]{1,20})[\s;]*+")
_VALUE: Final = rb"(?:-?[\w.]++|(?:'')++)"
_ASSIGNMENT: Final = re.compile(
    rb"""\s*+(?:(?:(?:session|local)\s++|@@(?:session\.|local\.)?)?(?P<name>@?\w++)\s*+:?=\s*+%b
    |(?P<names>names)\s*+%b(?:\s*+collate\s*+%b)?
    |(?:character\s++set|charset)\s*+%b)\s*+"""
    % ((_VALUE,) * 4),
    re.VERBOSE,
)
_TRANSACTION: Final = re.compile(
    rb"\s++(?:session|local)\s++transaction\s++(?:(isolation\s++level\s[a-z\s]++)|read\s++\w++\s*+)"
)


class Effect(NamedTuple):
    """What SQL text does to its session, and what it needs of it."""

    pin: str = ""
    """The reason to pin it, if there is one."""
    variables: frozenset[bytes] = frozenset()
    """If it only sets these to constants, it can be run again on any connection."""
    database: bytes = b""
    """Of USE."""
    kills: int = 0
    kills_query_only: bool = False
    reads_insert_id: bool = False
    """Before it may have inserted anything itself."""
    may_insert: bool = False
    calls: bool = False
    """Whether it calls a procedure, whose inserts no response reports."""
    reads_warnings: bool = False
    reads_counts: bool = False
    """Whether it asks for the previous statement's number of rows."""


NONE: Final = Effect()


def effect_of(sql: bytes, *, backslash_escapes: bool = True, any_variable: bool = False) -> Effect:
    """`any_variable` is the pinning filter EXCLUDE_VARIABLE_SETS."""
    if not (_HINTS.occur_in(sql) or b"@" in sql or b"/*!" in sql):
        return NONE
    if found := _USE.fullmatch(sql):
        return Effect(database=found[1] or found[2])
    code = _LITERAL[backslash_escapes].sub(
        lambda each: b" " if each["comment"] else b"''", sql.lower()
    )
    if found := _KILL.fullmatch(code):
        return Effect(kills=int(found[2]), kills_query_only=bool(found[1]))
    if _NEXT_TRANSACTION.search(code):
        return Effect(pin="The client set a characteristic of its next transaction")
    variables = _constant_variables(code)
    if variables and (any_variable or variables <= _TRACKED):
        return Effect(variables=variables)
    reason = next((text for pattern, text in _PINS if pattern.search(code)), "")
    if not (reason or any_variable) and _SETS_VARIABLE.search(code):
        reason = "The client used a user variable, or set a variable that the proxy does not track"
    # Later statements read what those before them left, and a definition reads nothing.
    first = b"" if code.lstrip().startswith(b"create") else code.partition(b";")[0]
    inserts = _MAY_INSERT.findall(code)
    return Effect(
        pin=reason,
        may_insert=bool(inserts),
        calls=any(inserts),
        reads_insert_id=bool(_READS_INSERT_ID.search(first if inserts else code)),
        reads_warnings=bool(_READS_WARNINGS.search(first)),
        reads_counts=bool(_READS_COUNTS.search(first)),
    )


def _constant_variables(code: bytes) -> frozenset[bytes]:
    """The variables of a single SET whose values are all constants; else none."""
    statement = code.strip().rstrip(b"; \t\r\n")
    if not re.match(rb"set[\s@]", statement):
        return frozenset()
    if found := _TRANSACTION.fullmatch(statement, 3):
        return frozenset({b"transaction_isolation" if found[1] else b"transaction_read_only"})
    assignments = [_ASSIGNMENT.fullmatch(each) for each in statement[3:].split(b",")]
    names = frozenset(
        each and (each["name"] or each["names"] or b"charset") for each in assignments
    )
    if None in names or b"password" in names:
        return frozenset()
    return frozenset(filter(None, names))


def with_setting(settings: Settings, variables: frozenset[bytes], statement: bytes) -> Settings:
    """Append a SET, and leave out those that it overrides."""
    return (*(each for each in settings if not each[0] <= variables), (variables, statement))
