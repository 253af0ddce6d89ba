"""Compares the rows of a source and of its replica while clients write to the source.

`boreal verify`, blue/green switchovers and imports all use it. `table.py` has the algorithm, and
each engine's `compared_server.py` has the SQL.
"""
