"""WAL shipping: the commit path from the writer to the six storage nodes, with group commit.

Start reading at `shipper.py`.
"""
