"""The terminal side of `boreal import`. `data_import` does the work."""
