"""Imports from files: dumps of PostgreSQL and MySQL, and PostgreSQL's base backups."""
