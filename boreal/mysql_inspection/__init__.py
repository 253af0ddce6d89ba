"""Reads a MySQL server's tables and definitions exactly, for imports and for `boreal.testing`.

Start reading at `definition_reader.py`.
"""
