"""Runs and observes a user's application, for experiments and rehearsals.

Start reading at `execution.py`.
"""
