"""Blue/green deployments by logical replication: a slot and a subscription for each database."""
