"""Goal: the advice for a missing extra never names PyPI's `boreal`, which is another project.

Method: the records that installers write (PEP 610), and this installation's own.
"""

import shlex
from pathlib import Path

import pytest

from boreal.extras import install_command, requirement

_GIT = {"vcs": "git", "commit_id": "abc123"}


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        ({"url": "file:///my%20code", "dir_info": {"editable": True}}, "--editable /my code[x]"),
        ({"url": "file:///code", "dir_info": {}}, "/code[x]"),
        ({"url": "file:///b.whl", "archive_info": {}}, "/b.whl[x]"),
        ({"url": "https://h/b.whl", "archive_info": {}}, "boreal[x] @ https://h/b.whl"),
        ({"url": "file:///code", "vcs_info": _GIT}, "boreal[x] @ git+file:///code@abc123"),
        ({}, "PATH/OF/THE/WHEEL[x]"),
    ],
)
def test_the_requirement_names_the_origin(origin, expected):
    assert " ".join(requirement(origin, "x")) == expected


def test_this_checkouts_command():
    *_, editable, wanted = shlex.split(install_command("console"))
    assert (editable, wanted) == ("--editable", f"{Path(__file__).parents[3]}[console]")
