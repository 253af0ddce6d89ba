"""The entry point of the `boreal` command."""

from boreal_launcher import prefer_packages


def main() -> None:
    """Run the command in a process that prefers Boreal's packages."""
    prefer_packages()
    from boreal_cli.main import main as command

    command()
