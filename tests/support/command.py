"""Runs the `boreal` command to its end, in a process forked from one that has imported it.

Imports are two thirds of a typical command's CPU time, and the suites run thousands of commands.
Tests of signals, terminals and the installed script execute `BOREAL` themselves.
"""

from __future__ import annotations

import multiprocessing
import os
import pkgutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

import boreal_cli
from tests.support.waiting import TIMEOUT_S

BOREAL = str(Path(sys.executable).with_name("boreal"))


def run_boreal(*arguments, stdin="", variables=None, merged=False, timeout_s=TIMEOUT_S):
    """A `CompletedProcess` with text. With `merged`, its `stdout` includes standard error.

    `variables` are added to the environment. Raises `TimeoutExpired` as `subprocess.run` does.
    """
    command = [BOREAL, *map(str, arguments)]
    with tempfile.TemporaryDirectory(prefix="boreal-output-") as directory:
        source, output, errors = (Path(directory, name) for name in ("in", "out", "err"))
        source.write_text(stdin)
        output.touch()
        errors.touch()
        streams = (source, output, output if merged else errors)
        environment = {**os.environ, **(variables or {})}
        process = _fork_server().Process(target=_main, args=(command, environment, streams))
        process.start()
        try:
            process.join(timeout_s)
            code = process.exitcode
        finally:
            process.kill()
            process.join()
            process.close()
        if code is None:
            raise subprocess.TimeoutExpired(command, timeout_s, output.read_text())
        return subprocess.CompletedProcess(command, code, output.read_text(), errors.read_text())


@cache
def _fork_server():
    context = multiprocessing.get_context("forkserver")
    modules = pkgutil.walk_packages(boreal_cli.__path__, "boreal_cli.")
    context.set_forkserver_preload([__name__, *(module.name for module in modules)])
    return context


def _main(command, environment, streams):
    from boreal_cli.main import main

    for descriptor, path in enumerate(streams):
        opened = os.open(path, os.O_WRONLY | os.O_APPEND if descriptor else os.O_RDONLY)
        os.dup2(opened, descriptor)
        os.close(opened)
    sys.stdin = sys.__stdin__ = open(0, closefd=False)  # noqa: SIM115 - it was closed
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = command
    main(prog_name="boreal")
