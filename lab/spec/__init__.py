"""The schema and parsers of experiment files. Pure.

Start reading at `experiment.py`.
"""
