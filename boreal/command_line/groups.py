"""Command groups that print errors without a traceback, and list their verbs by section."""

from __future__ import annotations

import errno
from collections.abc import Iterable, Mapping
from typing import IO, Any

import click

from boreal.client.notes import show_note
from boreal.errors import BadUsage, BorealError, Internal
from boreal.operations import interrupt
from boreal.operations.printable import printable
from boreal.system.advice import advice, selected

_WHOLE_SUMMARY = 1000


class _Refusal(click.ClickException):
    """A BorealError, shown as its message without a traceback."""

    def __init__(self, error: BorealError) -> None:
        super().__init__(advice(error.message))

    def show(self, file: IO[Any] | None = None) -> None:
        """Print the error's message on standard error."""
        click.secho("error: ", fg="red", bold=True, nl=False, err=True, file=file)
        click.echo(self.message, err=True, file=file)


class _Misuse(_Refusal):
    """A usage error: exit code 2."""

    exit_code = click.UsageError.exit_code


def _show_note(text: str) -> None:
    click.secho(f"  note: {printable(advice(text))}", fg="yellow", err=True)


class Verbs(click.Group):
    """A command group that prints errors without a traceback, and lists verbs in order of use."""

    def __init__(
        self, *arguments: Any, sections: Mapping[str, Iterable[str]] | None = None, **options: Any
    ) -> None:
        """Create the group. `sections` has the names that `--help` lists under each title."""
        super().__init__(*arguments, **options)
        self._section_of = {x: title for title, names in (sections or {}).items() for x in names}

    def invoke(self, ctx: click.Context) -> Any:
        """Run the verb."""
        show_note.set(_show_note)
        former = selected.set(selected.get())  # a verb's selection ends with it
        try:
            return super().invoke(ctx)
        except BadUsage as error:
            raise _Misuse(error) from error
        except BorealError as error:
            raise _Refusal(error) from error
        except OSError as error:
            if error.errno == errno.EPIPE:  # click handles a closed pipe
                raise
            what = f"{error.filename}: {error.strerror}" if error.filename else str(error)
            raise _Refusal(Internal(what)) from error
        except KeyboardInterrupt as error:
            given = error.message if isinstance(error, interrupt.Interrupted) else "interrupted"
            click.echo(f"\n{advice(given)}", err=True)
            ctx.exit(interrupt.EXIT_CODE)
        finally:
            selected.reset(former)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """The names of the verbs, in the order of their definition."""
        return list(self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """List the verbs by section, each with its whole summary, which click would cut off."""
        sections: dict[str, list[tuple[str, str]]] = {}
        width = max(map(len, self.commands), default=0)
        for name, verb in self.commands.items():
            row = (name.ljust(width), verb.get_short_help_str(_WHOLE_SUMMARY))
            sections.setdefault(self._section_of.get(name, "Commands"), []).append(row)
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)


class ListByDefault(Verbs):
    """A command group that runs `list` if no subcommand is named.

    Options may come before the subcommand, too.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, with the subcommand moved to the front, or `list` if there is
        none.
        """
        valued = {
            name
            for command in self.commands.values()
            for option in command.params
            if isinstance(option, click.Option) and not option.is_flag
            for name in option.opts
        }
        for at, word in enumerate(args):
            if not word.startswith("-") and (at == 0 or args[at - 1] not in valued):
                return super().parse_args(ctx, [word, *args[:at], *args[at + 1 :]])
        wants_help = not set(ctx.help_option_names).isdisjoint(args)
        return super().parse_args(ctx, ["--help"] if wants_help else ["list", *args])
