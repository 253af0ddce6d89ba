"""`boreal storage`: lists, adds, drains, replaces and scrubs storage nodes.

Start reading at `changes.py`.
"""
