"""Goal: the endpoints of a dropped cluster end, also if there is another one of its name already.

Method: directories that come and go faster than anybody looks.
"""

from __future__ import annotations

from pathlib import Path

from control_plane.endpoints.clone_endpoints import Home


def test_a_later_cluster_of_that_name_is_another_one(tmp_path: Path) -> None:
    directory = tmp_path / "app"
    directory.mkdir()
    home = Home(directory)
    (directory / "cluster.json").touch()
    assert home.is_there()
    (directory / "cluster.json").unlink()
    for _ in range(3):  # a file system gives a free inode away at once
        directory.rmdir()
        assert not home.is_there()
        directory.mkdir()
        assert not home.is_there()
    home.leave()
