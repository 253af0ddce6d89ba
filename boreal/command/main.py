"""`python -m boreal.command.main`: the `boreal` command."""

from boreal_cli.main import main

if __name__ == "__main__":
    main()
