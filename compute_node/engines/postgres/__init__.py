"""An instance of stock PostgreSQL 16."""
