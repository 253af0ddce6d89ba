"""Links between regions, and the start of a secondary."""
