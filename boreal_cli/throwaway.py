"""`boreal exec --throwaway`: a cluster that lasts as long as one program."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Final

from boreal.operations.interrupt import interrupt_on_termination
from boreal.operations.new_cluster import NewCluster
from boreal.system.syscalls import terminate_with_parent
from boreal.testing.workspace import Workspace

_PASSED_ON: Final = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGHUP)
_FROM_KEYBOARD: Final = (signal.SIGINT, signal.SIGQUIT)
_KILLED: Final = 128
"""What a shell adds to a signal's number for the exit code of a program that it has ended."""


@contextmanager
def throwaway_cluster(new: NewCluster) -> Iterator[Path]:
    """Yield the directory of a new fleet with a writer and a reader, and delete it afterwards.

    If this process is killed, the workspace's watchdog deletes it.
    """
    interrupt_on_termination()
    with Workspace.create() as workspace:
        try:
            new.start_fleet(workspace.fleet, readers=1)
        except KeyboardInterrupt:  # without the advice on how to start that fleet again
            raise KeyboardInterrupt from None
        yield workspace.fleet


def run_to_end(command: Sequence[str], variables: Mapping[str, str]) -> int:
    """Run a program with this process's terminal and files, and return its exit code.

    Signals are passed on from now on, so that the program still has its database while it ends, and
    a second Ctrl-C does not interrupt the clean-up.
    """
    program: subprocess.Popen[bytes] | None = None
    early: list[int] = []

    def pass_on(number: int, _frame: FrameType | None) -> None:
        if program is None:
            early.append(number)
        elif not (number in _FROM_KEYBOARD and _is_in_foreground()):  # else it has got it too
            program.send_signal(number)

    # Before the start, because the program may run for a while until `Popen` returns.
    for number in _PASSED_ON:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, pass_on)
    program = subprocess.Popen(
        command,
        env=variables,
        close_fds=False,
        preexec_fn=terminate_with_parent,  # noqa: PLW1509 - one system call, which takes no lock
    )
    with program:
        for early_number in early:
            program.send_signal(early_number)
    return program.returncode if program.returncode >= 0 else _KILLED - program.returncode


def _is_in_foreground() -> bool:
    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:  # noqa: PTH123
        return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return False
