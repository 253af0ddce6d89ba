"""High availability of the control plane: leader election and shared state in etcd."""
