"""The scrubber: finds damage in a running node's files, and repairs it from the peers.

It runs in the log process and drives the page process's part. docs/internals/scrub.md describes it.

Start reading at `scrubber.py`.
"""
