"""Management of one stock PostgreSQL server: its process, files, settings and sessions.

Start reading at `server.py`.
"""
