"""Tasks, threads, locks between processes, and bounded waits.

Start reading at `tasks.py`, which has every service's task group and backoff.
"""
