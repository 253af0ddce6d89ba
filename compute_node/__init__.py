"""The compute node: a database server whose pages and WAL are in remote storage, and its agent.

Start reading at `agent.py`.
"""
