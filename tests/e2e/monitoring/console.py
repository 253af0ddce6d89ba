"""`boreal console` as a process, and what its users do in a browser."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S


class Console:
    def __init__(self, process):
        self.process = process
        assert "logs one browser in" in process.stdout.readline()
        self.first_link = process.stdout.readline().strip()
        self.origin = self.first_link.partition("/login")[0]

    def new_link(self):
        self.process.send_signal(signal.SIGUSR1)
        return self.process.stdout.readline().strip()


@contextmanager
def running_console(*arguments, **variables):
    """Ctrl-C must end it cleanly, without a complaint so far, and without a file left behind."""
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile("w+") as errors:
        environment = {**os.environ, "HOME": home, "TMPDIR": home, **variables}
        environment.pop("PYTEST_CURRENT_TEST", None)  # NiceGUI would behave differently
        with subprocess.Popen(
            [BOREAL, *arguments, "--port=0", "--no-open"],
            cwd=home,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            text=True,
        ) as process:
            try:
                yield Console(process)
                process.send_signal(signal.SIGINT)
                process.wait(TIMEOUT_S)
            finally:
                process.kill()
                errors.seek(0)
                print(complaints := errors.read())
        assert (process.returncode, complaints, list(Path(home).iterdir())) == (0, "", [])


def group(page, name):
    """A figure, an instance or a storage node."""
    return page.get_by_role("group", name=name, exact=True)


def button(parent, name):
    return parent.get_by_role("button", name=name, exact=True)


async def perform(page, title, fields=None):
    """Open an action's dialog, fill it in and confirm; return the command once it has run."""
    await button(page, title).click()
    dialog = page.get_by_role("dialog")
    for label, value in (fields or {}).items():
        await dialog.get_by_label(label).fill(value)
    command = await dialog.get_by_label("Command").inner_text()
    await dialog.get_by_role("button").last.click()
    outcome = page.locator(".outcome", has_text=command)
    await outcome.locator(".badge:not(.warning)").wait_for()
    assert await outcome.locator(".badge").inner_text() == "done", await outcome.inner_text()
    await button(outcome, "Dismiss").click()
    return command


async def run_sql(page, text):
    """Start a statement in the editor; return where its results will be."""
    await page.get_by_label("SQL", exact=True).fill(text)
    await page.keyboard.press("Control+Enter")
    return page.get_by_role("region", name="Results")
