"""The verb `docs`, which lists, shows and searches the pages of the manual."""

from __future__ import annotations

import click


@click.command()
@click.argument("page", nargs=-1, metavar="[PAGE[#SECTION]]")
@click.option(
    "--search",
    metavar="WORDS",
    help="List the sections that best match these words, each with the command that shows it. "
    "The exit code is 1 if none matches.",
)
def docs(page: tuple[str, ...], search: str | None) -> None:
    """Read or search the manual.

    Without PAGE, the command lists the pages. SECTION is a heading in lower case, with hyphens for
    blanks. On a terminal a page is formatted, and shown in $PAGER if it is long. A pipe or a file
    gets its Markdown. The command needs no fleet and no network.

    \b
    Examples:
      boreal docs
      boreal docs quickstart
      boreal docs connecting#drivers
      boreal docs --search restore to a point in time
    """
    from boreal_cli.manual import pages, view
    from boreal_cli.manual.search import best_matches

    if search is not None:
        if not (matches := best_matches(" ".join((search, *page)))):
            click.echo("no section matches; try other words, or `boreal docs` for a list", err=True)
            click.get_current_context().exit(1)
        view.show_matches(matches)
    elif page:
        view.show_section(pages.find(" ".join(page)))
    else:
        view.show_pages([pages.sections(name)[0] for name in pages.names()])
