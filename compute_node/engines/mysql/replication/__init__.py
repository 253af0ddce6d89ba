"""Binlog replication from the writer to its readers, and the purging of binlogs.

Start reading at `publisher.py`.
"""
