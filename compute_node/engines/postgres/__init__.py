"""The PostgreSQL engine of the compute node: stock PostgreSQL 16 on a Boreal volume."""
