"""The Redshift Data API: `boto3.client("redshift-data")`. The warehouse runs the statements."""
