"""The control plane's client, which every front end uses.

Start reading at `catalog.py`.
"""
