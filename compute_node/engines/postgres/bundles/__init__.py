"""What a compute node starts from besides pages and log: kept in the volume, laid out again."""
