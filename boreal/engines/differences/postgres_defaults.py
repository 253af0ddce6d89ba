"""The defaults of Aurora PostgreSQL's parameters, where they are not PostgreSQL's.

AWS lists them for version 14. Those that Boreal's storage depends on, such as `shared_buffers` and
`maintenance_io_concurrency`, are left out.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.differences.model import GUIDE, Default

_PARAMETERS: Final = GUIDE + "AuroraPostgreSQL.Reference.ParameterGroups.html"
_LISTED: Final = {
    "autovacuum_analyze_scale_factor": "0.05",
    "autovacuum_max_workers": "GREATEST({DBInstanceClassMemory/64371566592},3)",
    "autovacuum_naptime": "5",
    "autovacuum_vacuum_cost_delay": "5",
    "autovacuum_vacuum_cost_limit": "GREATEST({log(DBInstanceClassMemory/21474836480)*600},200)",
    "autovacuum_vacuum_scale_factor": "0.1",
    "autovacuum_work_mem": "GREATEST({DBInstanceClassMemory/32768},131072)",
    "client_encoding": "UTF8",
    "effective_cache_size": "SUM({DBInstanceClassMemory/12038},-50003)",
    "idle_in_transaction_session_timeout": "86400000",
    "log_autovacuum_min_duration": "10000",
    "log_filename": "postgresql.log.%Y-%m-%d-%H%M",
    "log_line_prefix": "%t:%r:%u@%d:[%p]:",
    "log_rotation_age": "60",
    "log_rotation_size": "100000",
    "maintenance_work_mem": "GREATEST({DBInstanceClassMemory/63963136*1024},65536)",
    "max_parallel_workers": "GREATEST(${DBInstanceVCPU/2},8)",
    "max_prepared_transactions": "0",
    "max_replication_slots": "20",
    "max_stack_depth": "6144",
    "max_worker_processes": "GREATEST(${DBInstanceVCPU*2},8)",
    "rds.logical_replication": "0",
    "track_activity_query_size": "4096",
    "track_functions": "pl",
    "track_io_timing": "1",
    "vacuum_cost_page_miss": "0",
    "vacuum_failsafe_age": "1200000000",
    "vacuum_multixact_failsafe_age": "1200000000",
}

DEFAULTS: Final[tuple[Default, ...]] = (
    *(Default(name=name, value=value, source=_PARAMETERS) for name, value in _LISTED.items()),
    Default(
        name="rds.force_ssl",
        value="1",
        source=GUIDE + "AuroraPostgreSQL.Security.html",
        from_major=17,
    ),
)
