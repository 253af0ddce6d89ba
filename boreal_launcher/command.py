"""The entry point of the `boreal` command."""

import atexit
import gc

from boreal_launcher import prefer_packages

_COLLECT_AFTER = 100_000
"""The threshold of Python's cycle collector. Imports make many objects and little garbage."""


def main() -> None:
    """Run the command in a process that prefers Boreal's packages."""
    gc.set_threshold(_COLLECT_AFTER)
    atexit.register(gc.freeze)  # the last collections would take a fifth of a short verb's time
    prefer_packages()
    from boreal_cli.main import main as command

    command()
