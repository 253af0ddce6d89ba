"""The warehouse process: zero-ETL integrations into DuckDB and Iceberg, and queries of them."""
