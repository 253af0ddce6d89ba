"""The warehouse process: zero-ETL integrations into DuckDB and Iceberg, and queries of them.

Start reading at `interfaces.py`.
"""
