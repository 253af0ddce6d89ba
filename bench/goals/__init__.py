"""The cost of readers and of storage, beside stock PostgreSQL and against the project's goals.

`run` loads each system once and measures the selected parts on it: `storage` has those of the
volume, and `replicas` those of readers, on the `deployments`. `table` judges the figures.
"""
