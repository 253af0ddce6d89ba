"""Goal: Aurora's locale is there without root, also on a bare machine, or a cluster is refused."""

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


def test_without_glibcs_programs_only_a_cluster_that_sorts_by_code_point_is_created(monkeypatch):
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr("os.defpath", "/nonexistent")
    locales.environment.cache_clear()
    try:
        with pytest.raises(BadUsage, match=r"needs glibc.s localedef.*C\.UTF-8"):
            locales.of_new_cluster(None, POSTGRES)
        assert locales.of_new_cluster(locales.DEFAULT, POSTGRES) == locales.DEFAULT
        assert locales.of_new_cluster(None, MYSQL) == ""
    finally:
        locales.environment.cache_clear()


@pytest.mark.parametrize(
    ("name", "engine"),
    [("xx_XX.UTF-8", POSTGRES), ("../C.utf8", POSTGRES), ("C\0", POSTGRES), ("C", MYSQL)],
)
def test_others_are_refused(name, engine):
    with pytest.raises(BadUsage, match="locale"):
        locales.of_new_cluster(name, engine)
