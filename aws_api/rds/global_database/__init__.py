"""Global clusters and cross-region read replicas. All their state is the control plane's."""
