"""Prints the manual's pages, their list, and the results of a search."""

from __future__ import annotations

import posixpath
import re
import sys
import textwrap
from collections.abc import Iterable
from typing import Final

import click
from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import Markdown, TableElement
from rich.table import Table

from boreal_cli.manual.pages import Section
from boreal_cli.manual.search import Match
from boreal_cli.table import Cell, Column, line, room, show, table

_MAX_WIDTH: Final = 120
_LINK_TARGET: Final = re.compile(r"(?<=\]\()(?:(?P<page>[\w./-]+)\.md)?(?P<anchor>#[\w-]+)?(?=\))")


class _FoldingTable(TableElement):
    """A table that wraps a word which is wider than its column. Rich's own would cut it off."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for part in super().__rich_console__(console, options):
            for column in part.columns if isinstance(part, Table) else ():
                column.overflow = "fold"
            yield part


class _Markdown(Markdown):
    elements = Markdown.elements | {"table_open": _FoldingTable}


def show_section(section: Section) -> None:
    """Print a section: formatted and paged on a terminal, and otherwise as Markdown."""
    if not sys.stdout.isatty():
        click.echo(section.markdown.rstrip())
        return
    console = Console(width=min(room(), _MAX_WIDTH))
    with console.capture() as captured:
        console.print(_Markdown(_with_references(section), "ansi_dark", hyperlinks=False))
    text = captured.get().rstrip()
    (click.echo_via_pager if text.count("\n") >= console.height - 1 else click.echo)(text)


def _with_references(section: Section) -> str:
    """A section's Markdown, in which a link to a page has the argument that `boreal docs` takes."""

    def reference(target: re.Match[str]) -> str:
        directory, name = posixpath.split(section.page)
        page = posixpath.normpath(posixpath.join(directory, target["page"] or name))
        return target[0] if page.startswith("..") else f"{page}{target['anchor'] or ''}"

    return _LINK_TARGET.sub(reference, section.markdown)


def show_pages(pages: Iterable[Section]) -> None:
    """Print each page's name and title."""
    rows = [(Cell(page.reference, "bold"), page.heading) for page in pages]
    usage = line("`boreal docs PAGE` shows a page, and `boreal docs --search WORDS` searches all.")
    show([*table([Column("page"), Column("title")], rows, room()), line(), usage])


def show_matches(matches: Iterable[Match]) -> None:
    """Print each match's command, with its headings and an excerpt below it."""
    for match in matches:
        headings = " > ".join(dict.fromkeys((match.page_title, match.section.heading)))
        excerpt = textwrap.wrap(match.excerpt, max(min(room(), _MAX_WIDTH) - 2, 1))
        command = Cell(f"boreal docs {match.section.reference}", "bold")
        show([line(command), line("  ", headings), *(line("  ", Cell(x, "dim")) for x in excerpt)])
