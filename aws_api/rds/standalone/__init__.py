"""RDS instances of the engines `postgres` and `mysql`, and their DB snapshots.

They exist so that a migration to Aurora can be rehearsed. Each is a DB cluster with one instance
and an internal identifier (`names.STANDALONE`), so its calls are translated to those of clusters.

Start reading at `translation.py`.
"""
