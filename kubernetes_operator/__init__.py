"""The Kubernetes operator: a client of the catalog for BorealCluster resources.

It starts no pods; the control plane's Kubernetes runtime does. Clusters keep serving without it.

Start reading at `__main__.py`.
"""
