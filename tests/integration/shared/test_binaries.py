"""Goal: PostgreSQL runs from a directory that its account can reach, or the error says what to do.

Method: miniature installations whose `postgres` is a shell script, in directories that are open or
closed to that account. Tests with a second account need root.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle
from pathlib import Path

import pytest

from boreal.engines.postgres import binaries, trial_start
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.installation import locate
from boreal.errors import BadUsage, ProcessFailed
from boreal.system.accounts import Account
from tests.support.file_damage import DAMAGES
from tests.support.services import needs_root

PACKAGED = ("hypopg", "pg_cron", "pg_hint_plan", "pg_partman", "pg_repack", "pgaudit")
AWS = ("aurora_stat_utils", "aws_commons", "aws_lambda", "aws_s3", "rds_tools")


@pytest.fixture
def open_directory() -> Iterator[Path]:
    """A directory that every account can reach, unlike pytest's own."""
    path = Path(tempfile.mkdtemp(prefix="boreal-engine-", dir="/var/tmp"))
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)


@pytest.fixture
def closed_directory(open_directory: Path) -> Path:
    path = open_directory / "closed"
    path.mkdir(mode=0o700)
    return path


VERSION = "postgres (PostgreSQL) 16.99"


def put_postgres(home: Path, *, version: str = VERSION) -> Path:
    """An installation in miniature, closed to others than its owner; its `home`."""
    for part in ("bin", "lib/postgresql", "share/postgresql/extension"):
        (home / part).mkdir(parents=True)
    postgres = home / "bin" / "postgres"
    postgres.write_text(f'#!/bin/sh\n[ "$1" = --version ] && echo "{version}" || echo "$0 $*"\n')
    postgres.chmod(0o700)
    (home / "share" / "postgresql" / "postgres.bki").write_text("bootstrap")
    (home / "share" / "postgresql" / "postgres.bki").chmod(0o600)
    (home / "share" / "postgresql" / "extension" / "vector.control").write_text("comment = 'x'\n")
    (home / "lib" / "libpq.so.5").write_text("library")
    return home


# --- making it usable ---------------------------------------------------------------------------


def test_it_is_run_through_links_where_the_account_can_follow_them(open_directory: Path) -> None:
    home = put_postgres(open_directory / "installed")
    (home / "bin" / "postgres").chmod(0o755)
    found = find_binaries(open_directory / "ours", str(home))
    assert (found.account, found.origin) == (Account.unprivileged(), str(home))
    assert (found.version, found.extensions) == (
        "16.99",
        tuple(sorted((*AWS, *PACKAGED, "vector"))),
    )
    assert found.home.is_relative_to(open_directory / "ours")
    assert (found.home / "lib" / "libpq.so.5").readlink() == home / "lib" / "libpq.so.5"
    # postgres finds its files relative to its real path, so it must be a copy.
    assert not found.tool("postgres").is_symlink()
    control = found.home / "share" / "postgresql" / "extension" / "vector.control"
    assert control.read_text() == "comment = 'x'\ntrusted = true\n"


def test_only_directories_that_it_does_not_change_are_linked_whole(open_directory: Path) -> None:
    home = put_postgres(open_directory / "installed")
    (home / "bin" / "postgres").chmod(0o755)
    (home / "lib/postgresql/plpgsql.so").touch()
    zones = Path("share/postgresql/timezone")
    (home / zones / "Europe").mkdir(parents=True)
    (home / zones / "Europe/Berlin").touch()
    before = sorted(home.rglob("*"))
    found = find_binaries(open_directory / "ours", str(home))
    assert (found.home / zones).readlink() == home / zones
    assert found.has_library("boreal_aws")
    assert sorted(home.rglob("*")) == before


@needs_root
def test_it_is_copied_where_the_account_cannot_reach_it(
    open_directory: Path, closed_directory: Path
) -> None:
    home = put_postgres(closed_directory / "installed")
    found = find_binaries(open_directory / "below" / "ours", str(home))
    assert found.account.uid != 0
    # As the account, through the copy.
    assert found.run("postgres", "here") == f"{found.home}/bin/postgres here\n"
    modes = {
        name: (found.home / name).stat(follow_symlinks=False).st_mode
        for name in ("", "bin/postgres", "share/postgresql/postgres.bki")
    }
    assert modes == {
        "": 0o040755,
        "bin/postgres": 0o100755,
        "share/postgresql/postgres.bki": 0o100644,
    }


def test_it_is_made_once_and_again_when_the_installation_changes(open_directory: Path) -> None:
    home = put_postgres(open_directory / "installed")
    first = find_binaries(open_directory / "ours", str(home))
    (first.home / "mark").touch()
    assert find_binaries(open_directory / "ours", str(home)) == first
    assert (first.home / "mark").exists()
    (home / "share" / "postgresql" / "extension" / "postgis.control").touch()
    second = find_binaries(open_directory / "ours", str(home))
    assert second.home != first.home
    assert second.extensions == tuple(sorted((*AWS, *PACKAGED, "postgis", "vector")))


# With the first mode the installation's files are linked, and with the second they are copied.
@pytest.mark.parametrize(("damage", "mode"), list(zip(DAMAGES, cycle((0o755, 0o700)))))
def test_any_damaged_file_is_made_again(open_directory: Path, mode: int, damage) -> None:
    home, ours = put_postgres(open_directory / "installed"), open_directory / "ours"
    (home / "bin" / "postgres").chmod(mode)
    found = find_binaries(ours, str(home))
    files = {path: path.read_bytes() for path in found.home.rglob("*") if path.is_file()}
    # Each repair makes the whole tree again, so the kinds of damage divide the files among them.
    for path in sorted(filter(Path.is_file, ours.rglob("*")))[
        DAMAGES.index(damage) :: len(DAMAGES)
    ]:
        (Path.unlink if path.is_symlink() else damage)(path)
        assert find_binaries(ours, str(home)) == found
        assert {each: each.read_bytes() for each in files} == files


@needs_root
def test_a_directory_closed_to_the_account_is_bad_usage(closed_directory: Path) -> None:
    home = put_postgres(closed_directory / "installed")
    with pytest.raises(BadUsage, match="--data-dir"):
        find_binaries(closed_directory / "ours", str(home))


def test_several_that_make_it_at_once_leave_one_whole_tree(open_directory: Path) -> None:
    installed = locate(put_postgres(open_directory / "installed"))
    home = open_directory / "ours"
    files = {f"bin/{number}": str(number) * 1000 for number in range(50)}
    with ThreadPoolExecutor(3) as threads:
        make = partial(binaries._ensure_tree, installed=installed, files=files, linked=True)
        list(threads.map(make, [home] * 3))
    assert {f"bin/{path.name}": path.read_text() for path in (home / "bin").iterdir()} == files


def test_the_bundled_installation_runs(open_directory: Path) -> None:
    found = find_binaries(open_directory / "ours")
    assert found.run("postgres", "--version") == f"postgres (PostgreSQL) {found.version}\n"
    assert {"plpgsql", "vector"} <= {*found.extensions}


# --- accounts -----------------------------------------------------------------------------------


def test_our_own_account_needs_no_switch(tmp_path: Path) -> None:
    account = Account.current()
    assert account.popen_arguments() == {}
    (tmp_path / "file").touch()
    account.own(tmp_path / "file")
    assert (tmp_path / "file").stat().st_uid == os.geteuid()


@needs_root
def test_root_runs_and_gives_files_to_another_account(tmp_path: Path) -> None:
    account = Account.unprivileged()
    assert account.uid != 0
    assert account.popen_arguments() == {
        "user": account.uid,
        "group": account.gid,
        "extra_groups": [],
    }
    file, link = tmp_path / "file", tmp_path / "link"
    file.touch()
    link.symlink_to(file)
    account.own(link)  # the link itself, never what it points to
    assert (link.lstat().st_uid, file.stat().st_uid) == (account.uid, 0)
    account.own(file)
    assert (file.stat().st_uid, file.stat().st_gid) == (account.uid, account.gid)


# --- running its programs -----------------------------------------------------------------------


def scripted(directory: Path, script: str) -> PostgresBinaries:
    (directory / "bin").mkdir()
    tool = directory / "bin" / "tool"
    tool.write_text(f"#!/bin/sh\n{script}\n")
    tool.chmod(0o755)
    return PostgresBinaries(home=directory, account=Account.unprivileged())


def test_programs_see_nothing_of_the_callers_settings(
    open_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGHOST", "elsewhere")
    monkeypatch.setenv("LC_ALL", "de_DE.UTF-8")
    tool = scripted(open_directory, 'echo "$PGHOST/$LC_ALL/$TZ/$EXTRA"; pwd')
    assert tool.run("tool", env={"EXTRA": "more"}) == "/C.UTF-8/UTC/more\n/\n"


def test_a_program_that_fails_reports_its_status_and_output(open_directory: Path) -> None:
    tool = scripted(open_directory, 'echo "no room: $1" >&2; exit 3')
    with pytest.raises(ProcessFailed, match=r"tool exited with 3: no room: here"):
        tool.run("tool", "here")


def test_a_damaged_template_of_trial_starts_is_made_again(tmp_path, open_directory, use_cache):
    engine = find_binaries(open_directory)
    use_cache(tmp_path / "cache")
    make = trial_start._template.__wrapped__
    make(engine)
    (template,) = (tmp_path / "cache").rglob("*.zip")
    template.write_bytes(template.read_bytes()[:1000])
    assert make(engine) == template.read_bytes()
    assert trial_start._is_intact(template)
