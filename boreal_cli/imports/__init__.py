"""The terminal side of `boreal import`. `boreal.migration` does the work."""
