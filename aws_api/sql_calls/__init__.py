"""The requests of PostgreSQL's `aws_s3` and `aws_lambda`: authorized here, sent to the emulator.

Start reading at `frames.py`.
"""
