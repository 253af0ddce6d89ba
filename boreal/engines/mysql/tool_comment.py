"""The comment with which Boreal's tools begin a query to which Aurora's rules must not apply.

They log in as the master user, so the server cannot tell them from other clients.
"""

from typing import Final

TOOL_COMMENT: Final = "/* Boreal */"
"""The comment that marks a query as Boreal's own. Such a query sees the real binlog, grants and
Performance Schema, and has MySQL 8.4's SQL.
"""
