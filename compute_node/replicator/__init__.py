"""The replicator: continuous backup, restore and physical import (proto/replicator.proto).

Start reading at `replicator.py`.
"""
