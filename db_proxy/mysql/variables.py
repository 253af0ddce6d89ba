"""Reads and restores the session variables that a client got at its login. Pure.

On a direct connection it would keep them. A new connection, and one that is reset, takes the
present global values instead.
"""

from __future__ import annotations

import json
from typing import Final

_SETTABLE: Final = """
    aurora_read_replica_read_committed
    auto_increment_increment auto_increment_offset autocommit big_tables block_encryption_mode
    character_set_client character_set_results collation_connection collation_server
    completion_type cte_max_recursion_depth default_collation_for_utf8mb4 default_storage_engine
    default_table_encryption default_tmp_storage_engine default_week_format div_precision_increment
    end_markers_in_json eq_range_index_dive_limit explain_format explain_json_format_version
    explicit_defaults_for_timestamp foreign_key_checks generated_random_password_length
    group_concat_max_len information_schema_stats_expiry innodb_ddl_buffer_size innodb_ddl_threads
    innodb_ft_enable_stopword innodb_ft_user_stopword_table innodb_lock_wait_timeout
    innodb_parallel_read_threads innodb_table_locks interactive_timeout join_buffer_size
    lc_messages lc_time_names lock_wait_timeout long_query_time max_execution_time
    max_heap_table_size max_join_size max_points_in_geometry max_seeks_for_key max_sort_length
    max_sp_recursion_depth net_read_timeout net_write_timeout old_alter_table optimizer_prune_level
    optimizer_search_depth optimizer_switch print_identified_with_as_hex
    range_optimizer_max_mem_size read_buffer_size read_rnd_buffer_size
    restrict_fk_on_non_standard_key show_create_table_verbosity
    show_gipk_in_create_table_and_information_schema sort_buffer_size sql_auto_is_null
    sql_big_selects sql_buffer_result sql_mode sql_notes sql_quote_show_create sql_safe_updates
    sql_select_limit sql_warnings time_zone tmp_table_size transaction_isolation
    transaction_read_only unique_checks updatable_views_with_limit wait_timeout
    windowing_use_high_precision"""
_RESTRICTED: Final = """
    character_set_filesystem innodb_strict_mode max_allowed_packet max_error_count
    sql_generate_invisible_primary_key sql_require_primary_key xa_detach_on_prepare"""
"""The variables that affect results, but that MySQL may refuse to let a session set."""
_NAMES: Final = (_SETTABLE + _RESTRICTED).split()
"""The names of all variables that are restored. Those left out affect no result: they are about
logs, tracing, replication and memory.
"""

READ: Final = b"select cast(json_array(@@%b) as binary) v limit 1" % ", @@".join(_NAMES).encode()


def assignments(*, present: bytes, wanted: bytes) -> dict[str, bytes]:
    """The SET statements that change a session's variables from `present` to `wanted`, by variable.
    Both are results of the query `READ`.
    """
    values = zip(_NAMES, json.loads(present), json.loads(wanted), strict=True)
    return {x: f"set {x} = {_literal(new)}".encode() for x, old, new in values if old != new}


def _literal(value: str | float | None) -> str:
    """Format a value as an SQL literal that means the same in every SQL mode and character set."""
    return f"_utf8mb4 x'{value.encode().hex()}'" if isinstance(value, str) else json.dumps(value)
