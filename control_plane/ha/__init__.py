"""High availability of the control plane: leader election and shared state in etcd.

Start reading at `leader_election.py`.
"""
