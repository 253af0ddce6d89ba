"""Compares what a verb prints for `--json` with the fields and types that releases printed.

That takes a running fleet, so the tests that have one call `check_fields`. With
BOREAL_STORE_JSON_FIELDS=1 it also adds today's fields to interface/json.txt.
"""

from __future__ import annotations

import os

from tests.released.interface import store, stored

_TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
    type(None): "null",
}


def fields(path, value):
    """The path and JSON type of `value` and of everything in it."""
    yield path, _TYPES[type(value)]
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields(f"{path}.{name}", member)
    elif isinstance(value, list):
        for item in value:
            yield from fields(f"{path}[]", item)


def differences(released, found):
    """What was removed or has another type. A null or an empty array hides what it would hold."""
    paths = {path for path, _ in found}
    for path, kind in sorted(released):
        if path in paths:
            kinds = {each for at, each in found if at == path and (at, each) not in released}
            if kind != "null" and (others := kinds - {"null"}):
                yield f"{path} was {kind} and is {' or '.join(sorted(others))}"
        elif not path.endswith("[]") and (path.rpartition(".")[0], "object") in found:
            yield f"{path} is missing"


def check_fields(verb, printed):
    """Fail unless `printed`, the parsed output of `boreal VERB --json`, keeps what was released."""
    __tracebackhide__ = True
    found = set(fields(f"{verb} $", printed))
    if os.environ.get("BOREAL_STORE_JSON_FIELDS") == "1":
        store("json", map(": ".join, found))
    released = {tuple(x.rsplit(": ", 1)) for x in stored("json") if x.startswith(f"{verb} $")}
    assert released, f"no fields of `boreal {verb} --json` are stored"
    broken = list(differences(released, found))
    assert not broken, "\n".join(broken)
