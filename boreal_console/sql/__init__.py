"""Statements of the SQL editor: bounded in rows, bytes and time, and cancellable."""
