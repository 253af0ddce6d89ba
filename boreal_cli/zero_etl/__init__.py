"""`boreal integration` and `boreal warehouse`. Both are clients of the AWS API."""
