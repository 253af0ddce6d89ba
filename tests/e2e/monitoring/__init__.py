"""Monitoring, IAM, cost and the console, on one fleet with a cluster of each engine."""
