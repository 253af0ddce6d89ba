"""`boreal engines`, `boreal upgrade` and `boreal maintenance`."""
