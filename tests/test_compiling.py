"""Goal: whoever has no C compiler learns what to install, and all that can do without it goes on.

Method: a PATH that leads nowhere.
"""

from __future__ import annotations

from importlib import util
from pathlib import Path

import pytest

from boreal import compiling
from boreal.engines.postgres import native
from boreal.errors import BadUsage
from compute_node.engines.postgres import extension


@pytest.mark.skipif(util.find_spec("ziglang") is not None, reason="a compiler is in the venv")
def test_without_a_compiler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(compiling, "PREPARED", tmp_path)
    with pytest.raises(BadUsage, match="apt-get install gcc"):
        extension.build(tmp_path)
    assert extension.build_if_possible(tmp_path) is None
    native.library.cache_clear()
    assert native.library() is None
    native.library.cache_clear()
