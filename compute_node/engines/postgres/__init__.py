"""The PostgreSQL engine of the compute node: stock PostgreSQL on a Boreal volume.

Start reading at `instance.py`.
"""
