"""The log on its way from storage, or from the writer, to an instance's own PostgreSQL."""
