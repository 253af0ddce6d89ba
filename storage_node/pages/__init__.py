"""The page process: materializes pages from the WAL, serves them, and collects garbage.

Start reading at `materialize.py`.
"""
