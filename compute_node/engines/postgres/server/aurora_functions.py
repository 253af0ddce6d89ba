"""The functions that Aurora has in the pg_catalog of every database."""

from __future__ import annotations

from typing import Final

from compute_node.engines.postgres.server import (
    aurora_statistics,
    fault_injection,
    replica_status,
    statement_statistics,
)
from compute_node.engines.postgres.server.function_sql import outputs, set_function

_BUILTIN_COLUMNS: Final = (
    *("Name", "Result data type", "Argument data types", "Type"),
    *("Volatility", "Parallel", "Security", "Description"),
)
_BUILTINS: Final = set_function(
    "aurora_list_builtins",
    outputs([f'"{column}" text' for column in _BUILTIN_COLUMNS]),
    """select proname::text, pg_get_function_result(oid), pg_get_function_arguments(oid), 'func',
        case provolatile when 'i' then 'immutable' when 's' then 'stable' else 'volatile' end,
        case proparallel when 's' then 'safe' when 'r' then 'restricted' else 'unsafe' end,
        case when prosecdef then 'definer' else 'invoker' end, obj_description(oid, 'pg_proc')
    from pg_proc as with_builtins
    where pronamespace = 'pg_catalog'::regnamespace and starts_with(proname, 'aurora_') order by 1
    """,
)
"""The SQL that creates `aurora_list_builtins()`. Without the alias, its query would not see the
functions (extension/hidden_functions.c).
"""


def queries_sql() -> list[str]:
    """Return the idempotent SQL that creates the Aurora functions which any role or view may
    call.
    """
    return [
        *replica_status.create_functions_sql().splitlines(),
        *aurora_statistics.create_functions_sql(),
        statement_statistics.create_functions_sql(),
        _BUILTINS,
    ]


def create_sql(managers: str) -> list[str]:
    """Return the idempotent SQL that creates all Aurora functions.

    The role `managers` is granted the privileged ones.
    """
    return [*queries_sql(), *fault_injection.create_functions_sql(managers)]
