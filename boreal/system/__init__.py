"""The operating system: files, accounts, memory, sockets, clocks and Boreal's C libraries.

Nothing here knows of databases or clusters. Start reading at `files.py`.
"""
