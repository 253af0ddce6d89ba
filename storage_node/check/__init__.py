"""`python -m storage_node.check DIR`: offline integrity check of a stopped storage node.

Start reading at `node.py`.
"""
