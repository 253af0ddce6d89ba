"""Logs, metrics and process titles."""
