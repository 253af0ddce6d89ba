"""A major version upgrade by pg_upgrade, from a stopped writer's data directory to a new volume.

Start reading at `conversion.py`.
"""
