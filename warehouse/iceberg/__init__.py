"""A target that writes Iceberg tables to a directory or to S3. Start reading at `target.py`."""
