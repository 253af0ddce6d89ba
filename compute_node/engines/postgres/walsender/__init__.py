"""The agent as the walsender of its own standby.

Start reading at `session.py`.
"""
