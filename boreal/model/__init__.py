"""The model of a cluster: its sizes, limits, addresses and settings, with their validation.

A module belongs here if several services must agree on such a value. It starts no process and opens
no connection. Start reading at `capacity.py`.
"""
