"""Slow statements, and their events in CloudWatch Logs."""

from contextlib import suppress

from tests.support.waiting import until

EXPORTS = {"postgres": ["postgresql"], "mysql": ["error", "general", "slowquery"]}
SLOW_LOG = {"postgres": "postgresql", "mysql": "slowquery"}
SLOW = {
    "postgres": {"log_min_duration_statement": "100"},
    "mysql": {"slow_query_log": "1", "long_query_time": "0.1", "log_output": "FILE"},
}


def group(database, log_type=None):
    return f"/aws/rds/cluster/{database.name}/{log_type or SLOW_LOG[database.engine]}"


def search(logs, name, pattern="", **more):
    """The events that match."""
    with suppress(logs.exceptions.ResourceNotFoundException):
        pages = logs.get_paginator("filter_log_events")
        found = pages.paginate(logGroupName=name, filterPattern=pattern, **more)
        return found.build_full_result()["events"]
    return []


def slow_statement(database, mark):
    sleep = "pg_sleep" if database.engine == "postgres" else "sleep"
    statement = f"select '{mark}',\n  {sleep}(0.12)"
    database.cluster.query(statement)
    return statement


def await_logging(database, logs, mark):
    """A setting takes a moment to reach the server."""

    def is_logged():
        slow_statement(database, mark)
        return search(logs, group(database), f'"{mark}"')

    until(is_logged, "a slow statement to be exported")
