"""Keeps `python -m boreal.command.main` working. The command is in `boreal_cli`."""
