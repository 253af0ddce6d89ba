"""Directories and processes of a fleet on this machine, for the CLI and the local runtime.

Start reading at `processes.py`.
"""
