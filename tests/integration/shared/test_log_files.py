"""Goal: a process's log stays bounded, and whoever reads it by offset misses and repeats nothing.

Method: real files, written through a descriptor that stays open, as PostgreSQL's does.
"""

from __future__ import annotations

from pathlib import Path

from boreal.local import cluster
from boreal.local.processes import LocalProcesses
from boreal.observability import log_files
from control_plane.runtime.local import rotate_logs


def test_a_reader_follows_across_rotations_and_old_files_go(tmp_path: Path) -> None:
    path, written, seen, offset = tmp_path / "db-1.log", b"", b"", 0
    with path.open("ab", buffering=0) as log:
        for number in range(200):
            line = b"line %d\n" % number
            log.write(line)
            written += line
            log_files.rotate(path, limit_bytes=100)
            if number % 20 == 19:
                content, offset = log_files.read(path, offset)
                seen += content
    assert seen == written
    files = log_files.oldest_first(path)
    assert [file.name for file in files] == ["db-1.log.2", "db-1.log.1", "db-1.log"]
    kept = b"".join(file.read_bytes() for file in files)
    assert len(kept) < 330
    assert log_files.extent(path) == range(len(written) - len(kept), len(written))
    assert log_files.read(path, 0) == (kept, len(written))
    assert log_files.read(path, 0, 150)[0] == kept[:150]


def test_of_a_log_that_grew_without_bound_the_end_is_kept(tmp_path: Path) -> None:
    path = tmp_path / "db-1.log"
    for content in (b"a" * 10, b"b" * 1000 + b"c" * 40):
        path.write_bytes(content)
        assert log_files.rotate(path, limit_bytes=10)
    assert log_files.read(path, 0) == (b"c" * 40, 1050)


def test_a_log_that_was_emptied_by_hand_is_read_from_its_start(tmp_path: Path) -> None:
    path = tmp_path / "db-1.log"
    path.write_bytes(b"new\n")
    assert log_files.read(path, 5000) == (b"new\n", 4)


def test_the_control_plane_rotates_the_logs_of_every_cluster(tmp_path: Path) -> None:
    clone = cluster.directory_of(tmp_path, "dev")
    everyone = [LocalProcesses(directory) for directory in (tmp_path, clone)]
    paths = [processes.log_path("db-1") for processes in everyone]
    for path in paths:
        path.parent.mkdir(parents=True)
        path.write_bytes(bytes(log_files.ROTATE_AT_BYTES) + b"\nlast words\n")
    (clone / "cluster.json").touch()
    rotate_logs(tmp_path)
    assert [path.stat().st_size for path in paths] == [0, 0]
    assert [each.last_lines("db-1", 1) for each in everyone] == [["last words"]] * 2
