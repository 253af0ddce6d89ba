"""The differential test: after any sequence of operations, Boreal gives a stock server's answers.

tests/differential/README.md explains the method. Start reading at run.py.
"""
