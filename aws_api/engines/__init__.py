"""The engine-specific parts of the RDS API."""
