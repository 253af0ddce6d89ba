"""The engine-specific half of an instance."""
