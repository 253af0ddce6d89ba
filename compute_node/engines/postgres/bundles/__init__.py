"""Bundles (base backups without relation files), and other state kept beside WAL and pages.

Start reading at `bundle.py`.
"""
