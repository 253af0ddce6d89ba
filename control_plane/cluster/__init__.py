"""Failover: failure detection, the choice of the writer, switchover, and volume switches.

Start reading at `decide.py`.
"""
