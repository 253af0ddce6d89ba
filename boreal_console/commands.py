"""Commands that change something. The text that a dialog shows is derived from what is run."""

from __future__ import annotations

import asyncio
import json
import shlex
import signal
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Final

from botocore import xform_name

from boreal.client.aws import AwsClient
from boreal.errors import Failed
from boreal.names import FIRST
from boreal_console.fleet import Fleet, Setup
from boreal_launcher import AS_MODULE

_AWS_CALL_S: Final = 120.0
_OUTPUT_CHARACTERS: Final = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class BorealCommand:
    """A `boreal` command. It runs as a child process, without a shell."""

    arguments: tuple[str, ...]
    note: str = ""
    """A note for the dialog on how the user's input was understood."""

    @property
    def text(self) -> str:
        """The command line, quoted for a POSIX shell."""
        return shlex.join(("boreal", *self.arguments))

    async def run(self, _fleet: Fleet) -> str:
        """Run the command, and return the last line of its output. Raises Failed if it fails.

        A connection string is not returned, because it has the password.
        """
        process = await asyncio.create_subprocess_exec(
            *(*AS_MODULE, "boreal_cli.main", *self.arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            output, errors = await process.communicate()  # every verb bounds its own waits
        except asyncio.CancelledError:
            if process.returncode is None:
                process.send_signal(signal.SIGINT)
            await process.communicate()
            raise
        if process.returncode:
            message = errors.decode(errors="replace").rpartition("error: ")[2].strip()
            raise Failed(message[-_OUTPUT_CHARACTERS:] or f"exit code {process.returncode}")
        last = output.decode(errors="replace").strip().rpartition("\n")[2]
        return "" if "://" in last else last[:_OUTPUT_CHARACTERS]


def boreal(
    setup: Setup, verb: str, *arguments: str, cluster: str = FIRST, note: str = ""
) -> BorealCommand:
    """Build a `boreal` command, with the options that select this fleet and `cluster`."""
    selected = () if cluster == FIRST else ("--cluster", cluster)
    words = (*setup.before_verb, *verb.split(), *setup.after_verb, *selected, *arguments)
    return BorealCommand(arguments=words, note=note)


@dataclass(frozen=True, slots=True)
class AwsCommand:
    """A call of the AWS API, by boto3's names."""

    service: str
    operation: str
    parameters: Mapping[str, Any]
    note: str = ""
    precondition: Callable[[AwsClient], None] | None = None
    """A blocking check that raises BadUsage if the call would do harm by now."""

    @property
    def text(self) -> str:
        """The equivalent command of AWS's CLI, quoted for a POSIX shell."""
        words = ["aws", self.service, self.operation.replace("_", "-")]
        for name, value in self.parameters.items():
            words += option(xform_name(name, "-"), value)
        return shlex.join(words)

    async def run(self, fleet: Fleet) -> str:
        """Make the AWS API call, and return an empty message."""
        async with fleet.checked_call if self.precondition else nullcontext():
            if self.precondition:
                await fleet.with_aws(self.precondition)
            await fleet.with_aws(
                lambda client: client.call(self.service, self.operation, **self.parameters),
                _AWS_CALL_S,
            )
        return ""


def option(name: str, value: object) -> list[str]:
    """Return the command-line words of `--name value`, joined by = if the value starts with -."""
    if isinstance(value, bool):
        return [f"--{name}" if value else f"--no-{name}"]
    text = value if isinstance(value, str) else json.dumps(value)
    return [f"--{name}={text}"] if text.startswith("-") else [f"--{name}", text]


@dataclass(frozen=True, slots=True, kw_only=True)
class ManualCommand:
    """A command that the user has to run, and why the console cannot."""

    text: str
    note: str


Command = BorealCommand | AwsCommand | ManualCommand


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """An input of an action's dialog."""

    name: str
    label: str
    value: str = ""
    hint: str = ""
    choices: Mapping[str, str] | None = None
    """The label of each value that can be chosen; None for free text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """An operation behind a button. Its dialog shows the command, and runs it when confirmed."""

    label: str
    title: str
    effect: str
    command: Callable[[Mapping[str, str]], Command]
    """A function that builds the command from the fields' values. It raises BadUsage for invalid
    ones.
    """
    fields: tuple[Field, ...] = ()
    destructive: bool = False
