"""Redshift: namespaces and workgroups, the Data API, and the client of the warehouse.

Start reading at `warehouse.py`.
"""
