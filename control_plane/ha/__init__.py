"""Several control planes of one fleet: who leads, and what all must agree on, is kept by etcd."""
