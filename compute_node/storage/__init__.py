"""The compute node's client for the six storage nodes: quorum calls, hedged reads, recovery.

Start reading at `volume_client.py`.
"""
