"""One stock PostgreSQL: its process, files, settings and sessions."""
