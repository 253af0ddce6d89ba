"""The control plane's side of proto/replicator.proto: tasks, reports and forwarded calls.

Start reading at `service.py`.
"""
