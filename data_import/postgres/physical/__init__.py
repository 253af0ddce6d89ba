"""The physical import: a whole running PostgreSQL, copied by base backup and WAL streaming."""
