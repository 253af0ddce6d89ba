"""The agent as the walsender of its own standby."""
