"""The less common MySQL settings that users may change, as text that `parameters.py` parses.

A row is: name, default, allowed values, description. The allowed values are `flag`, `MIN..MAX`
(sizes take K, M and G; `max` is 2^64 - 1), `charset`, choices separated by commas, or `text`. A
default of `-` is empty: either the value is, or the server computes it.
"""

from __future__ import annotations

from typing import Final

DYNAMIC: Final = """
binlog_cache_size 32768 4K..1G Bytes of a transaction's binlog that are kept in memory.
binlog_group_commit_sync_delay 0 0..1000000 Microseconds that a commit waits for others.
binlog_group_commit_sync_no_delay_count 0 0..100000 Commits that end that wait early.
binlog_stmt_cache_size 32768 4K..1G Bytes of a statement's binlog that are kept in memory.
character_set_client utf8mb4 charset Of statements, unless the client names one.
character_set_connection utf8mb4 charset Of literals, unless the client names one.
character_set_database utf8mb4 charset Of a session without a database.
character_set_filesystem binary charset Of file names in statements.
character_set_results utf8mb4 charset Of results, unless the client names one.
check_proxy_users 0 flag Maps logins to proxied users for plugins that ask for it.
collation_connection utf8mb4_0900_ai_ci text Of literals, unless the client names one.
end_markers_in_json 0 flag Repeats keys at closing brackets in the optimizer's JSON.
explain_format TRADITIONAL TRADITIONAL,TREE,JSON Default format of EXPLAIN.
generated_random_password_length 20 5..255 Characters of a RANDOM PASSWORD.
histogram_generation_max_mem_size 20000000 1000000..max Bytes for building a histogram.
innodb_cmp_per_index_enabled 0 flag Collects compression statistics for each index.
innodb_ft_num_word_optimize 2000 1000..10000 Words that one OPTIMIZE TABLE processes.
innodb_max_purge_lag_delay 0 0..10000000 Most microseconds that purge lag delays a write.
innodb_optimize_fulltext_only 0 flag OPTIMIZE TABLE processes only full-text indexes.
innodb_purge_batch_size 300 1..5000 Undo pages that are purged in one batch.
innodb_spin_wait_delay 6 0..1000 Longest pause between polls of a spin lock.
innodb_spin_wait_pause_multiplier 50 0..100 PAUSE instructions for each unit of that pause.
innodb_stats_include_delete_marked 0 flag Statistics count rows that await purge.
innodb_stats_method nulls_equal nulls_equal,nulls_unequal,nulls_ignored How statistics count NULL.
innodb_stats_transient_sample_pages 8 1..max Pages sampled for statistics that are not stored.
innodb_status_output 0 flag Writes InnoDB's status to the error log periodically.
innodb_status_output_locks 0 flag Adds locks to InnoDB's status.
innodb_sync_spin_loops 30 0..4294967295 Polls of a mutex before a thread sleeps.
innodb_table_locks 1 flag LOCK TABLES also takes InnoDB's table lock.
internal_tmp_mem_storage_engine TempTable TempTable,MEMORY Engine of internal temporary tables.
log_throttle_queries_not_using_indexes 0 0..max Most such statements logged a minute; 0: all.
max_join_size 18446744073709551615 1..max Most rows that a statement is expected to examine.
max_points_in_geometry 65536 3..1M Most points of ST_Buffer_Strategy().
max_seeks_for_key 18446744073709551615 1..max Most seeks that the optimizer assumes for a key.
max_write_lock_count 18446744073709551615 1..max Write locks before waiting reads get a turn.
mysql_native_password_proxy_users 0 flag That plugin asks for proxied users.
net_buffer_length 16384 1K..1M Initial bytes of a connection's buffers.
net_retry_count 10 1..max Retries of an interrupted read or write.
optimizer_trace default text Optimizer tracing, such as enabled=on.
optimizer_trace_features default text What is traced, such as greedy_search=off.
optimizer_trace_limit 1 0..2147483647 Most optimizer traces shown.
optimizer_trace_max_mem_size 1048576 0..max Bytes for a session's optimizer traces.
optimizer_trace_offset -1 -2147483647..2147483647 First optimizer trace shown.
password_require_current 0 flag Changing one's password needs the current one.
profiling_history_size 15 0..100 Statements kept for SHOW PROFILES.
query_alloc_block_size 8192 1K..16M Bytes that parsing allocates at a time.
range_alloc_block_size 4096 4K..16M Bytes that range planning allocates at a time.
regexp_stack_limit 8000000 0..2147483647 Bytes of stack for a regular expression match.
schema_definition_cache 256 256..512K Cached schema definitions.
show_create_table_verbosity 0 flag SHOW CREATE TABLE always shows ROW_FORMAT.
show_gipk_in_create_table_and_information_schema 1 flag Shows generated invisible primary keys.
slow_launch_time 2 0..31536000 Seconds from which a thread's start counts as slow.
source_verify_checksum 0 flag Verifies binlog events before they are sent.
sql_select_limit 18446744073709551615 1..max Most rows of a SELECT without LIMIT.
ssl_session_cache_mode 1 flag Clients can resume TLS sessions.
ssl_session_cache_timeout 300 0..84600 Seconds for which a TLS session can be resumed.
stored_program_cache 256 16..512K Stored routines cached for each connection.
stored_program_definition_cache 256 256..512K Cached definitions of stored programs.
tablespace_definition_cache 256 256..512K Cached tablespace definitions.
temptable_use_mmap 0 flag Temporary tables overflow to mapped files instead of InnoDB.
transaction_alloc_block_size 8192 1K..128K Bytes that a transaction allocates at a time.
updatable_views_with_limit 1 flag Allows LIMIT in updates of views without a key.
windowing_use_high_precision 1 flag Window functions lose no precision.
xa_detach_on_prepare 1 flag XA PREPARE detaches the transaction from its session.
"""

STATIC: Final = """
back_log - 1..65535 Connections that may wait to be accepted.
disconnect_on_expired_password 1 flag Refuses clients that cannot change an expired password.
innodb_adaptive_hash_index_parts 8 1..512 Partitions of the adaptive hash index.
innodb_ft_cache_size 8000000 1600000..80000000 Bytes of each full-text index's cache.
innodb_ft_server_stopword_table - text Table of stopwords for new full-text indexes, as db/table.
innodb_ft_sort_pll_degree 2 1..16 Threads that build a full-text index.
innodb_ft_user_stopword_table - text Takes the place of innodb_ft_server_stopword_table.
innodb_sync_array_size 1 1..1024 Partitions of InnoDB's array of waiting threads.
table_open_cache_instances 16 1..64 Partitions of the cache of open tables.
"""

STATIC_OPTIONS: Final = """
innodb_monitor_enable - text Counters of INNODB_METRICS to turn on, such as all.
sysdate_is_now 0 flag Makes SYSDATE() the same as NOW().
"""
"""The rows for static `mysqld` options that no system variable shows."""

VALIDATION: Final = """
aurora_enable_validate_password_component 0 flag New passwords must follow validate_password.*.
validate_password.changed_characters_percentage 0 0..100 Of a password that a change must replace.
validate_password.check_user_name 1 flag A password must differ from the user's name.
validate_password.length 8 0..2147483647 Fewest characters of a password.
validate_password.mixed_case_count 1 0..2147483647 Fewest letters of each case, with MEDIUM.
validate_password.number_count 1 0..2147483647 Fewest digits, with MEDIUM.
validate_password.policy MEDIUM LOW,MEDIUM LOW checks only the length.
validate_password.special_char_count 1 0..2147483647 Fewest other characters, with MEDIUM.
"""
"""The rows for the component validate_password, and the switch that loads it."""

WIDER_ON_AURORA: Final = {
    "1..50000": "max_connections",
    "-1..512K": "table_definition_cache",
    "-1..100M": """performance_schema_digests_size performance_schema_session_connect_attrs_size
        performance_schema_max_digest_length performance_schema_max_sql_text_length
        performance_schema_max_memory_classes performance_schema_max_metadata_locks
        performance_schema_max_mutex_instances performance_schema_max_rwlock_instances
        performance_schema_max_statement_stack"""
    + "".join(
        f" performance_schema_events_{events}_history{kind}_size"
        for events in ("stages", "statements", "transactions", "waits")
        for kind in ("", "_long")
    ),
    "1K..1G": "max_allowed_packet",
    "10..252": "innodb_ft_max_token_size",
    "0..max": """binlog_cache_size binlog_stmt_cache_size group_concat_max_len innodb_ft_cache_size
        innodb_ft_num_word_optimize innodb_ft_sort_pll_degree innodb_max_purge_lag_delay
        innodb_online_alter_log_max_size innodb_spin_wait_delay innodb_stats_persistent_sample_pages
        innodb_stats_transient_sample_pages innodb_sync_spin_loops join_buffer_size
        max_connect_errors max_digest_length max_execution_time max_heap_table_size
        min_examined_row_limit optimizer_trace_limit query_alloc_block_size range_alloc_block_size
        range_optimizer_max_mem_size read_buffer_size read_rnd_buffer_size sort_buffer_size
        sql_select_limit temptable_max_mmap temptable_max_ram thread_stack tmp_table_size
        transaction_alloc_block_size""",
}
"""The settings for which Aurora accepts numbers beyond Boreal's bounds, by a range that includes
Aurora's. Such a number is moved into the bounds.
"""


def _performance_schema(names: str, allowed: str, pattern: str = "{}") -> str:
    description = "Of the Performance Schema. It needs performance_schema=1."
    rows = (f"{pattern.format(name)} - {allowed} {description}" for name in names.split())
    return "".join(f"performance_schema_{row}\n" for row in rows)


_EVENTS: Final = "stages statements transactions waits"
# The server allocates most of these at its start, so the bounds are below its own.
PERFORMANCE_SCHEMA: Final = (
    _performance_schema("accounts hosts users setup_actors setup_objects", "-1..1M", "{}_size")
    + _performance_schema("digests_size session_connect_attrs_size", "-1..50000")
    + _performance_schema(_EVENTS, "-1..100", "events_{}_history_size")
    + _performance_schema(_EVENTS, "-1..50000", "events_{}_history_long_size")
    + _performance_schema("digest sql_text", "0..8K", "max_{}_length")
    + _performance_schema(
        "cond file memory mutex rwlock socket stage thread", "0..1K", "max_{}_classes"
    )
    + _performance_schema("max_statement_classes", "0..256")
    + _performance_schema("max_statement_stack", "1..32")
    + _performance_schema("max_file_handles", "0..1M")
    + _performance_schema("index_stat metadata_locks table_handles", "-1..1M", "max_{}")
    + _performance_schema("max_table_lock_stat", "-1..1M")
    + _performance_schema(
        "cond file mutex prepared_statements program rwlock socket table thread",
        "-1..1M",
        "max_{}_instances",
    )
)
PERFORMANCE_SCHEMA_OPTIONS: Final = (
    _performance_schema("instrument", "text")
    + _performance_schema("global thread", "flag", "consumer_{}_instrumentation")
    + _performance_schema("consumer_statements_digest", "flag")
    + _performance_schema(_EVENTS, "flag", "consumer_events_{}_current")
    + _performance_schema(_EVENTS, "flag", "consumer_events_{}_history")
    + _performance_schema(_EVENTS, "flag", "consumer_events_{}_history_long")
)
"""The rows for the Performance Schema's `mysqld` options that no system variable shows."""
