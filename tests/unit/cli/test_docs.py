"""Goal: `boreal docs` lists, shows and searches the manual, and every message's reference resolves.

Method: the command on the real pages, into a pipe and on a pseudo-terminal.
"""

import ast
import os
import pty
import re
import subprocess
import sys

import pytest
from click.testing import CliRunner

from boreal_cli import reference
from boreal_cli.main import main
from boreal_cli.manual import pages
from boreal_launcher import PRIVATE_PACKAGES
from tests.support.manual import DOCS
from tests.support.waiting import TIMEOUT_S

PATH = re.compile(r"(?<![\w/])(?<!> )docs/[\w/-]+")
"""Matches a page's path, except as the target of a command that generates the page."""
REFERENCE = re.compile(r"boreal\s+docs\s+(?!boreal\b)([a-z][\w/#-]*)")
C_TOKEN = re.compile(r"""/\*.*?\*/|'(?:\\.|[^'\\])'|((?:"(?:\\.|[^"\\])*"\s*)+)""", re.DOTALL)


def docs(*arguments):
    return CliRunner().invoke(main, ["docs", *arguments])


def python_strings(source):
    """The string literals, without the docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node for node in nodes if isinstance(node, ast.Constant))
    return [x.value for x in constants if isinstance(x.value, str) and x not in docstrings]


def c_strings(source):
    return [re.sub(r'"\s*"', "", literals) for literals in C_TOKEN.findall(source)]


@pytest.fixture(scope="module")
def texts_for_users():
    """Each command's help, and the strings of the Python and C source, with their origins."""
    texts = [(path, command.help) for path, command in reference.commands().items()]
    for package in ("boreal", *PRIVATE_PACKAGES):
        for pattern, strings in (("*.py", python_strings), ("*.[ch]", c_strings)):
            for file in (DOCS.parent / package).rglob(pattern):
                if "docs" in (source := file.read_text()):
                    texts += [(file.name, text) for text in strings(source)]
    return texts


def test_every_reference_in_the_source_names_a_page_and_a_section(texts_for_users):
    found = {(origin, x) for origin, text in texts_for_users for x in REFERENCE.findall(text)}
    assert {("like_aurora.c", "differences"), ("boreal cost", "cost")} <= found
    assert any("#" in name for _, name in found)
    assert [(origin, name) for origin, name in found if docs(name).exit_code] == []


def test_no_text_for_users_has_the_path_of_a_page(texts_for_users):
    assert [(origin, text) for origin, text in texts_for_users if PATH.search(text)] == []


def test_every_page_is_listed_and_printed_whole():
    listed = {line.split()[0] for line in docs().stdout.splitlines() if line}
    for file in DOCS.rglob("*.md"):
        name = str(file.relative_to(DOCS).with_suffix(""))
        assert name in listed
        assert docs(name).stdout.strip() == file.read_text().strip()


def test_a_section_has_its_subsections_and_ignores_comments_in_code(monkeypatch, tmp_path):
    section = "## Use `x`\n\n```sh\n# a comment\n```\n\n### Limits\n\nfirst\n"
    (tmp_path / "page.md").write_text(f"# Page\n\n{section}\n## Limits\n\nsecond\n")
    monkeypatch.setattr(pages, "DIRECTORY", tmp_path)
    assert docs("page#use-x").stdout == docs("Page.md#use-x").stdout == section
    assert docs("page#limits-1").stdout == "## Limits\n\nsecond\n"
    assert docs("page#a-comment").exit_code == 2


@pytest.mark.parametrize(
    ("given", "advice"),
    [
        ("conecting", "Nearest: connecting"),
        ("scrub", "Nearest: internals/scrub"),
        ("connecting#driver", "Nearest: drivers"),
        ("../CHANGELOG", "boreal docs --search"),
        (str(DOCS.parent / "README"), "boreal docs --search"),
    ],
)
def test_an_unknown_name_is_refused_with_the_nearest_ones(given, advice):
    result = docs(given)
    assert (result.exit_code, result.stdout) == (2, "")
    assert advice in result.stderr


def test_an_installation_without_the_pages_says_so(monkeypatch, tmp_path):
    monkeypatch.setattr(pages, "DIRECTORY", tmp_path / "missing")
    assert "install Boreal again" in docs().stderr


def test_a_search_ranks_sections_and_names_the_commands_that_show_them():
    printed = docs("--search", "What", "if", "the disks are full?").stdout
    found = re.findall(r"^boreal docs (.*)", printed, re.MULTILINE)
    assert any(name.startswith("durability#") for name in found[:3])
    assert all(docs(name).exit_code == 0 for name in found)


@pytest.mark.parametrize(
    ("words", "exit_code"),
    [('NOT "backup* (heading:x', 0), ("--like-aurora", 0), ("xyzzy\udcff", 1), ('" _', 1), ("", 1)],
)
def test_the_words_of_a_search_are_never_syntax(words, exit_code):
    result = docs("--search", words)
    assert (result.exit_code, "no section matches" in result.stderr) == (exit_code, bool(exit_code))


def test_a_terminal_gets_the_formatted_page_in_its_pager(tmp_path):
    paged = tmp_path / "paged"
    variables = {"PAGER": f"cp /dev/stdin {paged}", "COLUMNS": "60", "LINES": "24"}
    controller, terminal = pty.openpty()
    with os.fdopen(controller), os.fdopen(terminal):
        subprocess.run(
            [sys.executable, "-m", "boreal_cli.main", "docs", "troubleshooting"],
            stdin=terminal,
            stdout=terminal,
            env=os.environ | variables,
            timeout=TIMEOUT_S,
            check=True,
        )
    text = paged.read_text()
    assert "(deployments#running-boreal)" in text
    assert "|---|" not in text
    assert "…" not in text, "a table has cut off a word"
