"""Goal: Aurora's locale is there without root, or its absence is reported."""

import subprocess

import pytest

from boreal.engines import MYSQL, POSTGRES, locales
from boreal.errors import BadUsage


def test_programs_sort_as_on_aurora():
    variables = {**locales.environment(), "LC_ALL": locales.AURORA}
    assert subprocess.check_output(["sort"], input=b"B\nc\na\n", env=variables) == b"a\nB\nc\n"


def test_without_it_the_default_is_chosen_with_the_remedy(monkeypatch):
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr("os.defpath", "/nonexistent")
    locales.environment.cache_clear()
    try:
        warnings = []
        assert locales.choose(locales.AURORA, POSTGRES, warnings.append) == locales.DEFAULT
        assert "apt-get install locales" in warnings[0]
        assert locales.choose(locales.DEFAULT, POSTGRES, pytest.fail) == locales.DEFAULT
    finally:
        locales.environment.cache_clear()


@pytest.mark.parametrize(
    ("name", "engine"),
    [("xx_XX.UTF-8", POSTGRES), ("../C.utf8", POSTGRES), ("C\0", POSTGRES), ("C", MYSQL)],
)
def test_others_are_refused(name, engine):
    with pytest.raises(BadUsage, match="locale"):
        locales.choose(name, engine, pytest.fail)
