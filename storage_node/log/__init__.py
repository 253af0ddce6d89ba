"""The log process: receives a volume's WAL, keeps it durable, and fills gaps from peers.

Start reading at `segment.py`.
"""
