"""Goal: a class has the size that it has on AWS, and an invalid size file is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from aws_api.rds.sizes import of_class
from boreal.errors import BadUsage
from boreal.model.instance_size import read_size


@pytest.mark.parametrize(
    ("name", "cpus", "gib"),
    [("t4g.medium", 2, 4), ("t3.large", 2, 8), ("r6g.large", 2, 16), ("r5.24xlarge", 96, 768),
     ("x2g.xlarge", 4, 64)],
)  # fmt: skip
def test_classes(name: str, cpus: int, gib: int) -> None:
    size = of_class(f"db.{name}")
    assert (size.cpus, size.memory_mib) == (cpus, gib * 1024)


@pytest.mark.parametrize(
    "text",
    ["", "[]", '{"cpus": 1}', '{"cpus": NaN, "memory_mib": 999}', '{"cpus": 1, "memory_mib": 1}'],
)
def test_an_invalid_size_file_is_refused(text: str, tmp_path: Path) -> None:
    assert read_size(tmp_path) is None
    (tmp_path / "size.json").write_text(text)
    with pytest.raises(BadUsage, match="correct it or delete it"):
        read_size(tmp_path)
