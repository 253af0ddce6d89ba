"""`python -m boreal_cli.reference` prints docs/command-reference.md, from the help of each command.

A command's help is plain text, of which three forms get markup. A paragraph that click does not
wrap becomes a code block, and a shell session if its first line is `Examples:`. The command
`boreal docs PAGE` becomes a link. The names of options and of environment variables become code.

The page must not depend on the user or on click's version, so click's own formatting is not used.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterator, Mapping
from typing import Final

import click

import lab.__main__
import lab.rehearse.__main__
from boreal_cli.main import SECTIONS, main

LAB_COMMANDS: Final[Mapping[str, click.Command]] = {
    "experiment": lab.__main__.main,
    "rehearse": lab.rehearse.__main__.rehearse,
}
"""The lab's commands, by the verb that passes its arguments on to each and shares its help."""

_UNWRAPPED: Final = "\b\n"
_EXAMPLES: Final = f"{_UNWRAPPED}Examples:\n"
_DATA_DIR_DEFAULT: Final = "`~/.local/share/boreal`, or `/var/lib/boreal` for root"
_MARKUP: Final = re.compile(
    r"`boreal docs (?P<page>[a-z][\w/-]*)(?P<anchor>#[\w-]+)?`"
    r"|`[^`]*`"
    r"|(?P<code>(?<![\w-])--[a-z][\w=-]*|\$[A-Z_]+|(?<!\w)'[^']*'(?!\w)|\w+://[\w/@]*)"
)
_HEAD: Final = """\
# Command reference

This page is generated from `boreal COMMAND --help`; to change it, edit the help and run
`python -m boreal_cli.reference > docs/command-reference.md`.
[The `boreal` command](command-conventions.md) describes what all commands share: exit codes, times,
durations, sizes and environment variables."""


def commands(path: str = "boreal", command: click.Command = main) -> dict[str, click.Command]:
    """A command and all its subcommands, by the words that run them, such as `boreal up`."""
    found = {path: command}
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            documented = LAB_COMMANDS.get(name, subcommand) if command is main else subcommand
            found |= commands(f"{path} {name}", documented)
    return found


def examples(command: click.Command) -> list[str]:
    """The shell command lines in the `Examples:` paragraph of a command's help."""
    return [
        line.strip()
        for paragraph in _paragraphs(command)
        if paragraph.startswith(_EXAMPLES)
        for line in paragraph.removeprefix(_EXAMPLES).splitlines()
    ]


def page() -> str:
    """The whole reference page: the global options, then the commands by section of `--help`."""
    documented = commands()
    blocks = [_HEAD, _index(), "## `boreal`", *_description("boreal", main)]
    for title, verbs in SECTIONS.items():
        blocks.append(f"## {title}")
        for verb in verbs:
            verb_path = f"boreal {verb}"
            for path, command in commands(verb_path, documented[verb_path]).items():
                blocks.append(f"{'###' if path == verb_path else '####'} `{path}`")
                blocks += _description(path, command)
    return "\n\n".join(blocks) + "\n"


def _index() -> str:
    rows = ["| section | commands |", "|---|---|"]
    for title, verbs in SECTIONS.items():
        links = ", ".join(f"[`{verb}`](#boreal-{verb})" for verb in verbs)
        rows.append(f"| {title} | {links} |")
    return "\n".join(rows)


def _paragraphs(command: click.Command) -> list[str]:
    texts = (inspect.cleandoc(command.help or ""), *filter(None, [command.epilog]))
    return "\n\n".join(texts).split("\n\n")


def _description(path: str, command: click.Command) -> Iterator[str]:
    """The Markdown blocks about one command: summary, usage, the rest of its help, and options."""
    summary, *paragraphs = _paragraphs(command)
    yield _markdown(summary)
    yield f"```text\n{_usage(path, command)}\n```"
    for paragraph in paragraphs:
        if paragraph.startswith(_EXAMPLES):
            yield "\n".join(["```console", *(f"$ {line}" for line in examples(command)), "```"])
        elif paragraph.startswith(_UNWRAPPED):
            yield f"```text\n{paragraph.removeprefix(_UNWRAPPED)}\n```"
        else:
            yield _markdown(paragraph)
    if options := [each for each in command.params if isinstance(each, click.Option)]:
        yield "\n".join(map(_option_item, options))


def _usage(path: str, command: click.Command) -> str:
    words = [path, "[OPTIONS]"]
    for argument in command.params:
        if isinstance(argument, click.Argument):
            name = _choices(argument) or argument.human_readable_name
            name = name if argument.required else f"[{name}]"
            words.append(argument.metavar or (f"{name}..." if argument.nargs < 0 else name))
    if isinstance(command, click.Group):
        words.append("COMMAND [ARGS]...")
    return " ".join(words)


def _choices(parameter: click.Parameter) -> str:
    return "|".join(parameter.type.choices) if isinstance(parameter.type, click.Choice) else ""


def _option_item(option: click.Option) -> str:
    """An option's item in a list: its names and value, its help, its range and its default."""
    names = ", ".join((*option.opts, *option.secondary_opts))
    if not option.is_flag:
        value = option.metavar or _choices(option) or option.type.name.upper()
        names += f" {value.removesuffix(' RANGE')}"
    text = _markdown(re.sub(r" +\[default(.*)\]$", r" Default\1.", option.help or ""))
    if isinstance(option.type, click.IntRange):
        least, most = option.type.min, option.type.max
        text += f" Minimum: {least}." if most is None else f" Range: {least} to {most}."
    if option.show_default:
        default = _DATA_DIR_DEFAULT if option.name == "data_dir" else f"`{option.default}`"
        text += f" Default: {default}."
    return f"- `{names}`{' (required)' if option.required else ''}: {text}"


def _markdown(text: str) -> str:
    def marked(match: re.Match[str]) -> str:
        if match["page"]:
            return f"[{match[0]}]({match['page']}.md{match['anchor'] or ''})"
        return f"`{match[0]}`" if match["code"] else match[0]

    return _MARKUP.sub(marked, text)


if __name__ == "__main__":
    sys.stdout.write(page())
