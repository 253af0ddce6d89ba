"""Goal: Aurora's locale is there without root, also on a bare machine, or its absence is told."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from boreal.engines import MYSQL, POSTGRES, locales
from boreal.errors import BadUsage
from tests.support.services import needs_root

SORT_ON_A_BARE_MACHINE = """
for hidden in /usr/share/i18n /usr/lib/locale; do
  [ ! -d $hidden ] || mount -t tmpfs none $hidden
done
exec "$0" -c '
import os
from boreal.engines import locales
os.execvpe("sort", ["sort"], {**locales.environment(), "LC_ALL": locales.AURORA})'
"""


def test_programs_sort_as_on_aurora():
    variables = {**locales.environment(), "LC_ALL": locales.AURORA}
    assert subprocess.check_output(["sort"], input=b"B\nc\na\n", env=variables) == b"a\nB\nc\n"


@needs_root
def test_so_they_do_on_a_machine_without_locales_and_their_sources(monkeypatch):
    with tempfile.TemporaryDirectory() as cache:
        Path(cache).chmod(0o755)  # for the servers' account
        monkeypatch.setenv("XDG_CACHE_HOME", cache)
        command = ["unshare", "--mount", "sh", "-ec", SORT_ON_A_BARE_MACHINE, sys.executable]
        assert subprocess.check_output(command, input=b"B\nc\na\n", timeout=300) == b"a\nB\nc\n"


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
