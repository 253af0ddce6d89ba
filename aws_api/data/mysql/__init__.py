"""The Data API on MySQL. `target` is the entry."""
