"""The Performance Schema's options, and the instruments that Performance Insights needs.

It can be switched on only at a start. So unless users turn on the parameter `performance_schema`, a
small one runs for the agent, and `plugin/hidden_performance_schema.c` shows it to clients as off.
It collects nothing until a sampler enables what it needs. Only a reader always has its metadata
locks recorded, since a lock that was taken before the instrument was enabled never shows.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from compute_node.config import ADMIN
from compute_node.engines.mysql.server.session import Arguments, Row

PARAMETER: Final = "performance_schema"
TABLE_IO: Final = "wait/io/table/sql/handler"

_UNUSED: Final = (
    *(f"max_{each}_classes" for each in ("mutex", "rwlock", "cond", "socket", "file", "memory")),
    *(f"max_{each}_instances" for each in ("mutex", "rwlock", "cond", "socket", "file", "program")),
    *("max_meter_classes", "max_metric_classes", "max_prepared_statements_instances"),
    *("max_file_handles", "max_index_stat", "max_table_lock_stat"),
    *(
        f"events_{kind}_{history}_size"
        for kind in ("waits", "stages", "statements", "transactions")
        for history in ("history", "history_long")
    ),
    *("accounts_size", "hosts_size", "users_size", "error_size"),
)
_MANAGED_OPTIONS: Final[Mapping[str, str]] = {
    PARAMETER: "ON",
    **{f"{PARAMETER}_{name}": "0" for name in _UNUSED},
    f"{PARAMETER}_digests_size": "1000",
    f"{PARAMETER}_max_statement_stack": "1",
    f"{PARAMETER}_instrument": "%=OFF",
    f"{PARAMETER}_consumer_global_instrumentation": "OFF",
    f"{PARAMETER}_consumer_events_statements_history": "OFF",
    f"{PARAMETER}_consumer_events_transactions_current": "OFF",
}
"""The Performance Schema's options unless users turn it on.

They take 25 MiB, where MySQL's own defaults take 230 MiB.
"""
_READER_OPTIONS: Final[Mapping[str, str]] = {
    # The option is given twice, so it needs another spelling. The longer pattern wins.
    f"{PARAMETER}-instrument": "wait/lock/metadata/sql/mdl=COUNTED",
    f"{PARAMETER}_max_metadata_locks": "-1",
    f"{PARAMETER}_consumer_global_instrumentation": "ON",
    f"{PARAMETER}_max_thread_instances": "-1",
    f"{PARAMETER}_max_thread_classes": "100",
}
"""A reader's additional options, which show the sessions that block replication.

`replication/conflicts.py` depends on them.
"""

_STATEMENTS: Final = """name LIKE 'statement/%' AND name NOT LIKE 'statement/sp/%'
    AND name <> 'statement/abstract/relay_log'"""
"""The SQL condition for the statement instruments, except stored programs' and the applier's."""
_CONSUMERS: Final = (
    *("global_instrumentation", "thread_instrumentation", "statements_digest"),
    *("events_statements_current", "events_waits_current"),
)
_SWITCHES: Final = (
    ("setup_instruments", "timed", _STATEMENTS),
    ("setup_instruments", "enabled", f"({_STATEMENTS} OR name = '{TABLE_IO}')"),
    ("setup_consumers", "enabled", f"name IN {_CONSUMERS}"),
)
"""The Performance Schema switches that sampling needs, as (table, column, row condition)."""
_WITHOUT_AGENT: Final = (
    f"INSERT IGNORE INTO {PARAMETER}.setup_actors VALUES ('%', '{ADMIN}', '%', 'NO', 'NO')",  # noqa: S608
    f"UPDATE {PARAMETER}.threads SET instrumented = 'NO' WHERE processlist_user = '{ADMIN}'",  # noqa: S608
)

Execute = Callable[[str, Arguments], Awaitable[list[Row]]]


def is_on(chosen: Mapping[str, str]) -> bool:
    """Whether clients have the Performance Schema, given the settings of the server's start."""
    return chosen.get(PARAMETER, "0").upper() in {"1", "ON"}


def options(chosen: Mapping[str, str], *, writer: bool) -> Mapping[str, str]:
    """Return the Performance Schema's server options.

    The user's own options in `chosen` count only if they turn it on.
    """
    own = {name: value for name, value in chosen.items() if name.startswith(PARAMETER)}
    options = own if is_on(chosen) else _MANAGED_OPTIONS
    return options if writer else {**options, **_READER_OPTIONS}


class Instruments:
    """Enables the Performance Schema instruments and consumers for a sampler, and restores them."""

    def __init__(self, execute: Execute) -> None:
        self._execute = execute
        self._changed: dict[tuple[str, str], set[str]] = {}
        """The names of the rows that `enable` has switched on, by setup table and column."""
        self._excluded = False

    async def _exclude_agent(self) -> None:
        """Keep the agent's statements out of the statistics."""
        if not self._excluded:
            for statement in _WITHOUT_AGENT:
                await self._execute(statement, None)
            self._excluded = True

    async def enable(self) -> None:
        """Enable the instruments and consumers that sampling needs.

        Call it periodically, because users can change the same rows.
        """
        await self._exclude_agent()
        for table, column, rows in _SWITCHES:
            query = f"SELECT name FROM {PARAMETER}.{table} WHERE {column} = 'NO' AND {rows}"  # noqa: S608
            if names := {name for (name,) in await self._execute(query, None)}:
                self._changed.setdefault((table, column), set()).update(names)
                await self._set(table, column, names, "YES")

    async def restore(self) -> None:
        """Turn off what `enable` has turned on."""
        for (table, column), names in reversed(self._changed.items()):
            await self._set(table, column, names, "NO")

    async def _set(self, table: str, column: str, names: set[str], value: str) -> None:
        statement = f"UPDATE {PARAMETER}.{table} SET {column} = %s WHERE FIND_IN_SET(name, %s)"  # noqa: S608
        await self._execute(statement, (value, ",".join(names)))
