"""Lists, adds, drains and replaces storage nodes.

Start reading at `changes.py`.
"""
