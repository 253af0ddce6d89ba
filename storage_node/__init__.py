"""A storage node: holds one segment (replica) of each volume, in two processes.

The log process (`__main__`) makes the WAL durable and acknowledges it. The page process
(`pages.process`) indexes the WAL and materializes pages. They share files but no locks, and know a
database engine only through `boreal.engines`.
"""
