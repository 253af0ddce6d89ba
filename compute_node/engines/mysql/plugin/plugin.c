/*
 * Boreal's plugins for MySQL: `aurora`, `AWSAuthenticationPlugin` and `boreal_agent`.
 *
 *	plugin.c			their declarations; @@aurora_version, @@aurora_server_id, @@innodb_read_only
 *	abi_check.c			refuses a server whose binary interface differs from server.h
 *	functions.c			aurora_version(), the rows of Aurora's status tables, and the agent's own
 *	like_aurora.c		refuses what Aurora refuses, or only logs that
 *	rewrite.c			edits a query before it is parsed
 *	version_3.c			MySQL 8.0's keywords and variables; the version that clients see
 *	version_3_statements.c	translates 8.0's statements, and refuses those that 8.4 added
 *	guard.c				refuses what the volume cannot store, and what no privilege prevents
 *	binlog.c			hides the binlog until binlog_format is set
 *	session_binlog_format.c	refuses a session's binlog_format that asks for statements
 *	hidden_performance_schema.c	hides the Performance Schema until it is turned on
 *	shown_variables.c	the values of those two features' variables, and of the read-only flags
 *	shown_grants.c		SHOW GRANTS prints only what GRANT accepts
 *	privileges.c		MySQL 8.0's SET_USER_ID
 *	replay.c			an applier replays only what its agent allows, under the source's settings
 *	cascades.c			an applier's foreign keys change the rows that the writer's did
 *	keyless_rows.c		an applier finds the rows of a table without a primary key
 *	stale_rows.c		reads a row again after a cascade, for the binlog
 *	replayed_definitions.c	a reader has the writer's scheduled events and histograms
 *	read_views.c		the readers' snapshots hold back the writer's purge
 *	table_cache.c		caches no table that was opened under a session's own settings
 *	agent.c				asks the agent
 *	faults.c			ALTER SYSTEM CRASH and ALTER SYSTEM SIMULATE
 *	commit_stage.c		a commit is durable before other sessions see it
 *	disk_full.c			refuses writes while the storage nodes' disks are full
 *	read_only.c			refuses the master user's writes under the setting read_only
 *	purge.c				stops purge during in-place DDL, which could otherwise lose rows
 *	online_ddl.c		holds back a table's writes during such DDL, for the same reason
 *	snapshot_reads.c	a reader's sessions take no row locks, and see only what is committed
 *	write_counters.c	counts the clients' commits, refused writes and reads
 *	virtual_table.c		wraps methods of the server's classes for other files
 *	protocol_copy.c		wraps methods of a session's protocol for one statement
 *	session_variables.c	Aurora's session variables
 *	aurora_reader.c		a reader's errors and temporary tables
 *	hidden_replication.c	hides that readers replicate the binlog
 *	hidden_threads.c	hides that in the Performance Schema
 *	authentication.c	IAM tokens, and the agent's own login
 *	connections.c		reserves connections for Boreal
 *	session_report.c	tells RDS Proxy what a command has left in its session
 *	throttle.c			the CPU limit of an instance's size or capacity
 *	tokens.c			splits SQL into tokens
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

#include "tokens.h"

#define EXPORTED __attribute__((visibility("default")))
#define OPTION(member, type, text)                                                                 \
	&(Variable){.flags = VARIABLE_READ_ONLY | (type),                                              \
				.name = #member,                                                                   \
				.comment = text,                                                                   \
				.value = &options.member}

Options options;

/* `init` points it at the budget. */
static Variable millicores = {.flags = VARIABLE_READ_ONLY | VARIABLE_INT,
							  .name = "millicores",
							  .comment = "The CPU limit; 0: none",
							  .value = &(int){0},
							  .most = INT32_MAX};

static Variable *variables[] = {
	&(Variable){.flags = VARIABLE_READ_ONLY | VARIABLE_STRING,
				.name = "version",
				.comment = "The Aurora version that drivers see",
				.value = &options.version},
	OPTION(mysql_version, VARIABLE_STRING | VARIABLE_HIDDEN, "The MySQL version of that"),
	OPTION(server_id, VARIABLE_STRING, "The name of this instance"),
	OPTION(reader, VARIABLE_BOOL | VARIABLE_HIDDEN, "Whether this instance is a reader"),
	&(Variable){.flags = VARIABLE_BOOL,
				.name = "like_aurora",
				.comment = "The cluster's setting boreal.like_aurora",
				.value = &options.like_aurora},
	OPTION(refusals, VARIABLE_STRING | VARIABLE_HIDDEN, "What Aurora refuses"),
	OPTION(status_file, VARIABLE_STRING | VARIABLE_HIDDEN, "The rows of replica_host_status"),
	OPTION(global_status_file, VARIABLE_STRING | VARIABLE_HIDDEN, "The rows of aurora_global_db_*"),
	OPTION(login_socket, VARIABLE_STRING | VARIABLE_HIDDEN, "Where the agent checks IAM tokens"),
	OPTION(replay_socket, VARIABLE_STRING | VARIABLE_HIDDEN, "Where the agent checks statements"),
	OPTION(topology_socket, VARIABLE_STRING | VARIABLE_HIDDEN, "Where the agent checks the writer"),
	OPTION(fault_socket, VARIABLE_STRING | VARIABLE_HIDDEN, "Where the agent injects faults"),
	OPTION(volume_nodes, VARIABLE_STRING | VARIABLE_HIDDEN, "The storage nodes of a volume"),
	OPTION(agent_uid, VARIABLE_STRING | VARIABLE_HIDDEN, "The OS account of the agent"),
	OPTION(budget_file, VARIABLE_STRING | VARIABLE_HIDDEN, "Where the agent sets the CPU limit"),
	&(Variable){.flags = VARIABLE_BOOL,
				.name = "read_only",
				.comment = "The cluster's setting read_only",
				.value = &options.read_only},
	OPTION(binlog_format, VARIABLE_STRING | VARIABLE_HIDDEN, "The cluster's setting"),
	OPTION(performance_schema, VARIABLE_BOOL | VARIABLE_HIDDEN, "The cluster's setting"),
	OPTION(gtid_mode, VARIABLE_STRING | VARIABLE_HIDDEN, "The cluster's setting"),
	OPTION(enforce_gtid_consistency, VARIABLE_STRING | VARIABLE_HIDDEN, "The cluster's setting"),
	&(Variable){.flags = VARIABLE_BOOL,
				.name = "log_bin_trust_function_creators",
				.comment = "The cluster's setting",
				.value = &options.log_bin_trust_function_creators},
	&millicores,
	(Variable *) &read_replica_read_committed_variable,
	(Variable *) &parallel_query_variable,
	(Variable *) &pq_force_variable,
	(Variable *) &use_key_prefetch_variable,
	NULL,
};

void *
innodb_variable(const char *name)
{
	for (Variable **each = builtin_innobase_plugin[0].variables; *each; each++)
		if (strcmp((*each)->name, name) == 0)
			return *each;
	return NULL;
}

/*
 * Drivers tell a reader by @@innodb_read_only. Setting it would stop replication, so only the value
 * that SQL shows is replaced. InnoDB keeps using its own flag.
 */
static bool
show_role_as_innodb_read_only(void)
{
	Variable *read_only = innodb_variable("innodb_read_only");

	if (read_only)
		read_only->value = &options.reader;
	return read_only != NULL;
}

static int
init(void *plugin)
{
	if (!check_abi())
		return 1;
	if (!options.version || !options.server_id || !options.status_file ||
		!options.global_status_file || !options.login_socket || !options.agent_uid ||
		!options.budget_file || !options.volume_nodes || !options.mysql_version)
	{
		fprintf(stderr, "Boreal's plugin lacks one of its options aurora_*\n");
		return 1;
	}

	Budget *budget = map_budget();

	if (!budget)
	{
		perror(options.budget_file);
		return 1;
	}
	init_disk_full();
	millicores.value = &budget->millicores;
	if (!init_version_3())
		return 1;
	return !(init_tokens() && init_replay() && init_purge() && init_online_ddl() &&
			 init_snapshot_reads() && show_role_as_innodb_read_only() && init_session_report() &&
			 init_write_counters() && init_like_aurora() && init_binlog() &&
			 init_session_binlog_format() && init_hidden_performance_schema() &&
			 init_shown_grants() && init_cascades() && init_keyless_rows() &&
			 init_replayed_definitions() && init_hidden_replication() &&
			 init_commit_stage(plugin) && register_functions());
}

static int
deinit(void *plugin)
{
	end_commit_stage(plugin);
	unregister_functions();
	return 0;
}

static int
notify(Session *session, int event_class, const void *event)
{
	if (event_class == EVENT_CONNECTION)
	{
		stop_reports();
		forget_binlog_format();
		reword_read_only_errors();
		return refuse_connection(session, event);
	}
	if (event_class == EVENT_TABLE)
	{
		count_read(session, event);
		return !prepare_change(session, event);
	}
	if (event_class == EVENT_COMMAND)
	{
		hide_replication(session, event);
		if (((const CommandEvent *) event)->kind == COMMAND_START)
		{
			const int command = ((const CommandEvent *) event)->command;

			if (command == COM_CHANGE_USER || command == COM_RESET_CONNECTION)
				forget_binlog_format();
			watch_settings(session);
			return refuse_binlog_dump(session, event);
		}
		else
		{
			count_refusal(session, event);
			report_session_state(session, event);
			end_command(session);
		}
		return 0;
	}
	if (event_class == EVENT_QUERY)
	{
		note_row_statement(event);
		note_definition(session, event);
		if (((const QueryEvent *) event)->kind & QUERY_END)
		{
			release_purge(session);
			end_statement(session);
			return 0;
		}
		if (((const QueryEvent *) event)->kind == QUERY_START)
		{
			throttle(session);
			forget_cascades();
		}
		note_session_state(session, event);
		choose_isolation_at_begin(session, event);
		return refuse_statement(session, event) || refuse_if_read_only(session, event) ||
			   refuse_innodb_temporary_table(session, event) ||
			   refuse_on_full_disk(session, event) || !prepare_replay(session, event) ||
			   !hold_purge(session, event);
	}
	suspend_table_cache_for_hint(session, ((const ParseEvent *) event)->query);
	note_tool_comment(((const ParseEvent *) event)->query);
	rewrite_query(session, event);
	return 0;
}

static AuditDescriptor audit = {
	.interface_version = AUDIT_INTERFACE,
	.release = end_session,
	.notify = notify,
	.wanted = {[EVENT_CONNECTION] = CONNECTED,
			   [EVENT_PARSE] = BEFORE_PARSE,
			   [EVENT_TABLE] = TABLE_READ | TABLE_CHANGED,
			   [EVENT_COMMAND] = COMMAND_START | COMMAND_END,
			   [EVENT_QUERY] = QUERY_START | NESTED_QUERY_START | QUERY_END},
};

EXPORTED int _mysql_plugin_interface_version_ = PLUGIN_INTERFACE;
EXPORTED int _mysql_sizeof_struct_st_plugin_ = sizeof(Plugin);
EXPORTED Plugin _mysql_plugin_declarations_[] = {
	{
		.type = AUDIT_PLUGIN,
		.descriptor = &audit,
		.name = "aurora",
		.author = "Boreal",
		.description = "Aurora's variables, functions and restrictions",
		.init = init,
		.deinit = deinit,
		.status_variables = write_counters,
		.variables = variables,
	},
	{
		.type = AUTHENTICATION_PLUGIN,
		.descriptor = &iam_authentication,
		.name = "AWSAuthenticationPlugin",
		.author = "Boreal",
		.description = "Login with an IAM token",
	},
	{
		.type = AUTHENTICATION_PLUGIN,
		.descriptor = &agent_authentication,
		.name = AGENT_PLUGIN,
		.author = "Boreal",
		.description = "Login of the agent's OS account over the Unix socket",
		.variables = removed_variables, /* any plugin will do: version_3.c renames them */
	},
	{0},
};
