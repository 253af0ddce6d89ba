"""CloudWatch Logs: the service `logs`, the export of servers' logs, and Enhanced Monitoring."""
