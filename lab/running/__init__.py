"""Runs an experiment: provides its cluster, drives workloads and faults, and writes its files.

Start reading at `runner.py`.
"""
