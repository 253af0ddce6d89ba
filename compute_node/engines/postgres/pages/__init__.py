"""Pages on their way from storage to PostgreSQL, and out of its directory again."""
