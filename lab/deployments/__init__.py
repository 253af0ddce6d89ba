"""Where an experiment's cluster runs: as local processes, in Docker Compose or on Kubernetes.

Start reading at `deployment.py`.
"""
