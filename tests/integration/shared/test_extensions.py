"""Goal: a trusted extension cannot be turned against the superuser that runs its script.

Method: the real scripts of all extensions that we call trusted, read statement by statement.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.extensions import POLICIES, control_file, script
from boreal.engines.postgres.installation import bundled, from_pypi, of_version

_HARMLESS = ("ALTER", "COMMENT", "CREATE", "DROP", "GRANT", "REVOKE")
"""Statements that define objects and call nothing, except CREATE TABLE AS."""


def scripts() -> dict[str, list[Path]]:
    """The installed scripts of the extensions that Boreal marks trusted."""
    found: dict[str, list[Path]] = {}
    builds = (of_version(DEFAULT.bundled), bundled(), from_pypi())
    for home, share in {(each.home, each.share) for each in builds}:
        for path in sorted((home / share / "extension").glob("*.sql")):
            name = path.name.partition("--")[0]
            if name in POLICIES and POLICIES[name].trusted:
                found.setdefault(name, []).append(path)
    return found


def statements(text: str) -> list[str]:
    """The statements of an SQL script, without comments and quoted text."""
    for quoted in (r"^\\echo.*$", r"/\*.*?\*/", r"--.*?$", r"\$(\w*)\$.*?\$\1\$", r"'[^']*'"):
        text = re.sub(quoted, " ", text, flags=re.MULTILINE | re.DOTALL)
    return [" ".join(each.split()) for each in text.split(";") if each.strip()]


def test_trusted_scripts_execute_nothing_that_a_user_could_plant() -> None:
    found = scripts()
    assert "vector" in found
    others = {
        (name, statement)
        for name, paths in found.items()
        for path in paths
        for statement in statements(path.read_text())
        if not statement.upper().startswith(_HARMLESS) or re.search(r"TABLE .* AS ", statement)
    }
    # It sets its own safe search_path before all else.
    assert others <= {("intagg", "DO LANGUAGE plpgsql")}


def test_only_what_is_trusted_is_marked() -> None:
    assert control_file("bloom", "comment = 'x'") == "comment = 'x'\ntrusted = true\n"
    for name in ("adminpack", "timescaledb"):
        assert control_file(name, "comment = 'x'") == "comment = 'x'"


@pytest.mark.parametrize("name", ["dblink", "pg_visibility", "adminpack"])
def test_what_only_superusers_may_use_stays_theirs(name: str) -> None:
    text = "REVOKE ALL ON FUNCTION dblink_connect_u (text) FROM public;"
    assert script(name, text) == text


def test_the_script_of_an_unknown_extension_is_left_alone() -> None:
    wrapper = "CREATE FOREIGN DATA WRAPPER postgres_fdw HANDLER postgres_fdw_handler;"
    assert script("timescaledb", wrapper) == wrapper


def test_postgis_quotes_the_names_of_its_members():
    """Its updates execute them, and the extension's owner can add a function of any name."""
    quoted = "COALESCE(pg_catalog.quote_ident(proc.proname) || '('"
    assert quoted in script("postgis_topology", "SELECT COALESCE(proc.proname || '(')")
