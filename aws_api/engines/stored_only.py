"""The names of Aurora's parameters that a group only stores, grouped by their allowed values.

`no_effect` makes parameters of them. The allowed values follow a comma, because no default is
shown; MIN-MAX is a range, and an empty key allows any text.
"""

from __future__ import annotations

from typing import Final

_FLAG: Final = ",0,1"
_COUNT: Final = f",0-{2**31 - 1}"
_LARGE: Final = f",0-{2**64 - 1}"
_SIMILARITIES: Final = """block cosine dice euclidean hamming jaccard jaro jarowinkler levenshtein
    matching mongeelkan nw overlap qgram sw swg"""
_TOKENIZED: Final = "block cosine dice euclidean jaccard matching mongeelkan overlap qgram"


def _each(pattern: str, words: str) -> str:
    return "".join(f" {pattern.format(word)} " for word in words.split())


POSTGRES_DYNAMIC: Final = {
    _FLAG: """ansi_constraint_trigger_ordering ansi_force_foreign_key_checks
        ansi_qualified_update_set_target apg_enable_correlated_scalar_transform
        apg_enable_parameterized_adaptive_join apg_enable_subquery_cache
        apg_plan_mgmt.explain_hashes babelfishpg_tds.tds_ssl_encrypt hot_standby_feedback
        pg_bigm.enable_recheck rdkit.do_chiral_sss rds.memory_allocation_guard"""
    + _each("aurora_stat_plans.with_{}", "analyze buffers costs timing triggers wal")
    + _each("pg_similarity.{}_is_normalized", _SIMILARITIES),
    _COUNT: """apg_plan_mgmt.plan_capture_threshold apg_plan_mgmt.plan_hash_version
        apg_subquery_cache_check_interval aurora_stat_plans.calls_until_recapture
        aurora_stat_plans.minutes_until_recapture idle_replication_slot_timeout
        pg_bigm.gin_key_limit wal_receiver_timeout"""
    + _each("babelfishpg_tds.tds_{}", "debug_log_level default_packet_size")
    + _each("babelfishpg_tds.tds_default_numeric_{}", "precision scale"),
    f",-1-{2**31 - 1}": "rds.logical_decoding_work_disk",
    "": """apg_adaptive_join_cost_threshold apg_adaptive_join_crossover_multiplier
        apg_plan_mgmt.log_plan_enforcement_result apg_subquery_cache_hit_rate_threshold
        aurora_temp_space_size babelfishpg_tds.default_server_name babelfishpg_tds.product_version
        babelfishpg_tsql.version orafce.nls_date_format orafce.timezone pg_bigm.similarity_limit
        pg_similarity.nw_gap_penalty pglogical.conflict_log_level pglogical.conflict_resolution
        pglogical.extra_connection_options rdkit.dice_threshold rdkit.tanimoto_threshold"""
    + _each("babelfishpg_tds.tds_{}_protocol_version", "default ssl_max ssl_min")
    + _each("pg_similarity.{}_threshold", _SIMILARITIES)
    + _each("pg_similarity.{}_tokenizer", _TOKENIZED)
    + _each("pgtle.{}_to_skip", "clientauth_databases clientauth_users"),
    ",off,on": "pgtle.enable_password_check",  # `require` would need a hook
    ",1": "ssl",
}
POSTGRES_STATIC: Final = {
    _FLAG: """pglogical.batch_inserts pglogical.synchronous_commit pglogical.use_spi
        rds.local_volume_spill_enabled""",
    _COUNT: "babelfishpg_tds.port multixact_members_cache_size multixact_offsets_cache_size"
    + _each("apg_write_forward.{}_timeout", "connect idle_in_transaction_session idle_session"),
    ",1-100": "apg_write_forward.max_forwarding_connections_percent",
    ",off,eventual,session,global": "apg_write_forward.consistency_mode",
    ",ENABLE_ALL,DISABLE_ALL": "postgis.gdal_enabled_drivers",
    ",off,on": "pgtle.enable_clientauth",
    "": _each("babelfishpg_tsql.{}", "default_locale migration_mode server_collation_name"),
}

# Those of Aurora's own features and storage, of MyISAM, of replication from an outside source and
# of the binlog's internals, and those that MySQL 8.4 ignores or lacks.
MYSQL_DYNAMIC: Final = {
    _FLAG: """aurora_enable_memory_management aurora_full_double_precision_in_json
        aurora_in_memory_relaylog aurora_jemalloc_background_thread aurora_jemalloc_tcache_enabled
        aurora_pq aurora_tmptable_enable_per_table_limit aurora_use_vector_instructions
        binlog_order_commits binlog_transaction_compression innodb_adaptive_flushing
        innodb_aurora_instant_alter_column_allowed innodb_random_read_ahead
        innodb_trx_commit_allow_data_loss keep_files_on_create log_slow_replica_statements
        low_priority_updates myisam_use_mmap performance_schema_show_processlist
        replica_preserve_commit_order replica_sql_verify_checksum timed_mutexes""",
    _LARGE: """aurora_binlog_replication_sec_index_parallel_workers aurora_fwd_writer_idle_timeout
        aurora_fwd_writer_max_connections_pct aurora_jemalloc_dirty_decay_ms
        aurora_lambda_request_timeout aurora_mask_password_hashes_type aurora_ml_inference_timeout
        aurora_transaction_timeout binlog_max_flush_queue_time
        binlog_transaction_compression_level_zstd binlog_transaction_dependency_history_size
        bulk_insert_buffer_size delayed_insert_limit delayed_insert_timeout delayed_queue_size
        flush_time gtid_executed_compression_period host_cache_size innodb_adaptive_max_sleep_delay
        innodb_aurora_max_partitions_for_range innodb_autoextend_increment
        innodb_compression_failure_threshold_pct innodb_compression_level
        innodb_compression_pad_pct_max innodb_concurrency_tickets innodb_lru_scan_depth
        innodb_max_dirty_pages_pct innodb_read_ahead_threshold innodb_replication_delay
        innodb_rollback_segments innodb_thread_sleep_delay key_buffer_size key_cache_age_threshold
        key_cache_block_size key_cache_division_limit max_binlog_cache_size
        max_binlog_stmt_cache_size max_delayed_threads max_insert_delayed_threads
        myisam_data_pointer_size myisam_max_sort_file_size myisam_sort_buffer_size
        performance_schema_max_digest_sample_age preload_buffer_size query_prealloc_size
        replica_checkpoint_group replica_checkpoint_period replica_parallel_workers
        replica_pending_jobs_size_max replica_transaction_retries rpl_read_size
        server_audit_query_log_limit sync_master_info sync_relay_log_info sync_source_info
        transaction_prealloc_size""",
    "": """aurora_load_from_s3_role aurora_oom_response aurora_select_into_s3_role
        binlog_row_value_options concurrent_insert delay_key_write innodb_ft_aux_table
        log_error_suppression_list myisam_stats_method server_audit_events server_audit_excl_users
        server_audit_incl_users"""
    + _each("aws_default_{}_role", "bedrock comprehend lambda logs s3 sagemaker")
    + _each("innodb_monitor_{}", "disable reset reset_all")
    # For replication from an outside source
    + _each("replicate-{}", "do-db do-table ignore-db ignore-table")
    + _each("replicate-wild-{}-table", "do ignore"),
    ",GLOBAL,SESSION,EVENTUAL": "aurora_replica_read_consistency",
    ",IGNORE_ERROR,ABORT_SERVER": "binlog_error_action",
    ",FULL,MINIMAL,NOBLOB": "binlog_row_image",
    ",CRC32,NONE": "binlog_checksum",
    ",COMMIT_ORDER,WRITESET,WRITESET_SESSION": "binlog_transaction_dependency_tracking",
    ",DATABASE,LOGICAL_CLOCK": "replica_parallel_type",
    ",0,NO_CHAIN": "completion_type",
}
MYSQL_STATIC: Final = {
    _FLAG: """character-set-client-handshake old-style-user-limits safe-user-create
        skip-character-set-client-handshake""",
    _LARGE: """ft_max_word_len ft_min_word_len ft_query_expansion_limit innodb_commit_concurrency
        innodb_open_files innodb_page_cleaners myisam_mmap_size relay-log-space-limit""",
    "": "ft_stopword_file replica-skip-errors replica_type_conversions",
    ",InnoDB,MyISAM": "default_tmp_storage_engine",
}
