"""Entry point of the `boreal verify` worker; the code is in `engines.postgres.verify`."""
