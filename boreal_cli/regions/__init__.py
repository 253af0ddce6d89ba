"""Global Database on the command line: links, members and role changes."""
