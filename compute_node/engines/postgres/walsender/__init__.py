"""WAL delivery to standbys: the agent's walsender, and the live stream from writer to readers."""
