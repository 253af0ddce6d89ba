"""Global Database on the command line: links, members and role changes.

Start reading at `members.py`.
"""
