"""Secrets Manager: users' secrets, and the managed secrets of master users."""
