"""Loads the output of mysqldump."""
