/*
 * Boreal's extension, loaded by shared_preload_libraries.
 *
 *	agent_session.c		recognizes the agent's sessions
 *	like_aurora.c		refuses what Aurora refuses, or only logs that
 *	aurora_checks.c		detects the commands and function calls that Aurora refuses
 *	builtin_wrappers.c	wrappers for built-in functions
 *	aurora_access.c		the closed database rdsadmin; WAL positions for Boreal's own clients
 *	commands.c			superuser commands for members of rds_superuser
 *	predefined_roles.c	Aurora's roles cannot be dropped; users' roles can take some of their names
 *	role_grants.c		members of rds_superuser grant roles without ADMIN OPTION
 *	all_data.c			what pg_read_all_data and pg_write_all_data do not reach
 *	catalog_locks.c		no prepared transaction holds an exclusive lock on a system catalog
 *	password_commands.c	rds_password and rds.restrict_password_commands
 *	delegated_extensions.c	rds_extension and rds.allowed_delegated_extensions
 *	extension_owners.c	members of rds_superuser update and drop each other's extensions
 *	owner_rights.c		users' code never runs as a superuser
 *	binary_upgrade.c	pg_upgrade restores the schema without running users' code
 *	membership.c		the REPLICATION attribute follows membership of rds_replication
 *	bypass_rls.c		members of rds_superuser can give the BYPASSRLS attribute
 *	other_extensions.c	remedies for a missing extension; guards for pg_cron and pg_hint_plan
 *	cron_tables.c		rds_superuser's COPY and policies on pg_cron's tables
 *	repack.c			pg_repack swaps only relations with the same layout; its trigger's rights
 *	collation_versions.c	indexes are not used under another version of their collation
 *	unlogged.c			unlogged tables are WAL-logged, and keep their rows
 *	unlogged_files.c	moves their pages to WAL-logged files
 *	unlogged_catalog.c	pg_class shows them as unlogged
 *	unlogged_decoding.c	logical decoding skips them; rds.logically_replicate_unlogged_tables
 *	unlogged_publications.c	publications skip them
 *	unlogged_identity.c	they need no replica identity
 *	replication.c		users get logical replication only
 *	subscriptions.c		holds subscriptions back after a promotion
 *	cutover.c			the apply workers of imports and blue/green; green's write block
 *	apply_messages.c	reads those workers' messages before they do
 *	apply_truncate.c	those workers also truncate the tables that are not published
 *	integration.c		the role of zero-ETL integrations; they do not block DROP DATABASE
 *	output_plugin.c		logical decoding for zero-ETL
 *	row_encoding.c		the output plugin's rows, as JSON
 *	table_copy.c		zero-ETL's first copy of a table
 *	table_description.c	tables' definitions, for the output plugin and the copy
 *	iam_auth.c			IAM database authentication
 *	client_notice.c		tells a reader's agent of logins
 *	session_report.c	tells RDS Proxy what a transaction has left in its session
 *	parse_settings.c	the settings under which RDS Proxy prepares a statement again
 *	custom_names.c		the names of custom settings follow a client of RDS Proxy
 *	rds_settings.c		rds.force_ssl and rds.logical_replication
 *	aurora_parameters.c	Aurora's other parameters, which only show in pg_settings
 *	allowed_extensions.c	rds.allowed_extensions
 *	tls_status.c		the shim's TLS shows in pg_stat_ssl
 *	wait_events.c		the names of wait events, for Aurora's statistics functions
 *	database_latency.c	the latency of each database's DML and commits, for those functions
 *	connection_limit.c	max_connections is shown without the slots that only replay needs
 *	global_rpo.c		rds.global_db_rpo
 *	disk_full.c			refuses writes while the storage nodes' disks are full
 *	reader_only.c		sessions that stay read-only after a promotion
 *	refusals.c			counts the clients' writes that are refused as read-only
 *	commit_wait.c		no cancel or termination ends a commit's wait for the quorum
 *	remote_apply.c		tells the agent of commits that wait for the readers
 *	group_commit.c		the walsender sends concurrent commits to the agent in groups
 *	exported_log.c		the server's log in Aurora's format, for downloads and exports
 *	csv_log.c			that log's rows with log_destination = csvlog
 *	hidden_functions.c	pg_proc does not list Aurora's functions
 *	hot_pages.c			lists and prewarms shared buffers
 *	buffer_release.c	returns cold shared buffers to the kernel
 *	index_prefetch.c	heap prefetch for index scans
 *	redo_skip.c			a standby skips the redo of pages that it does not hold
 *	redo_effects.c		what a skipped record must still do
 *	local_blocks.c		the sizes and holes of relation files, for redo_skip.c
 */
#include "extension.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/guc.h"

/* The macro repeats a declaration of the catalogs' headers. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wredundant-decls"
PG_MODULE_MAGIC;
#pragma GCC diagnostic pop

static char *extensions;

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		return; /* a user's LOAD: already initialized */
	init_owner_rights();
	init_unlogged();
	init_unlogged_catalog();
	if (IsBinaryUpgrade)
	{
		init_binary_upgrade();
		return; /* pg_upgrade's servers have no agent */
	}
#if HAS_ASYNCHRONOUS_IO
	/* io_uring would bypass the shim, and take a hole for an empty page. */
	if (getenv("BOREAL_PAGE_SOCKET") &&
		strcmp(GetConfigOption("io_method", false, false), "sync") != 0)
		elog(FATAL, "Boreal needs io_method = sync");
#endif
	/* Drivers look in pg_settings, which does not show placeholder variables. */
	DefineCustomStringVariable("rds.extensions", "Lists the available extensions.",
							   "AWS drivers detect Aurora by aurora_stat_utils in it.", &extensions,
							   "aurora_stat_utils", PGC_POSTMASTER, 0, NULL, NULL, NULL);
	init_commit_wait(); /* first: its callback and hook run last, after all cancelable waits */
	init_like_aurora();
	init_exported_log();
	init_iam_auth(); /* first: an unauthenticated client learns nothing else */
	init_client_notice();
	init_session_report();
	init_unlogged_decoding();
	if (!replicates_unlogged)
	{
		init_unlogged_publications();
		init_unlogged_identity();
	}
	init_replication();
	init_subscriptions();
	init_cutover();
	init_apply_messages();
	init_integration();
	init_table_copy();
	init_aurora_access();
	init_rds_settings(); /* last: rejects a login before a token is requested */
	init_aurora_parameters();
	init_hidden_functions();
	init_allowed_extensions();
	init_tls_status();
	init_wait_events();
	init_database_latency();
	init_remote_apply(); /* callbacks run last to first: this one after the wait for the RPO */
	init_global_rpo();
	init_connection_limit();
	init_group_commit();
	init_bypass_rls();
	init_membership();
	init_role_grants();
	init_predefined_roles();
	init_password_commands();
	init_all_data();
	init_catalog_locks();
	init_other_extensions();
	init_delegated_extensions();
	init_extension_owners();
	init_cron_tables();
	init_repack();
	init_collation_versions();
	init_commands();
	init_disk_full();
	init_aurora_checks();
	init_reader_only();
	init_refusals();
	init_hot_pages();
	init_buffer_release();
	init_index_prefetch();
	init_redo_skip();
}
