"""Keeps `python -m control_plane.shared.member` working. The code is in `control_plane.ha`."""
