"""Goal: the console never shows the password that a command prints.

Method: the real `boreal dsn`, on a cluster directory without processes.
"""

from boreal_console.commands import BorealCommand
from tests.support.cli.fixtures import config, directory

__all__ = ["config", "directory"]


async def test_a_connection_string_is_not_shown(config):
    command = BorealCommand(arguments=("dsn", f"--data-dir={config.data_dir}"))
    assert await command.run(None) == ""
