/* What the files of the plugin share. plugin.c lists them. */
#ifndef BOREAL_MYSQL_PLUGIN_H
#define BOREAL_MYSQL_PLUGIN_H

#include "server.h"
#include "tokens.h"

#define ADMIN "boreal_admin"
#define AGENT_PLUGIN "boreal_agent"
#define BLUE_GREEN "boreal_blue_green"
#define IMPORT_APPLIER "boreal_import"
#define MASTER_ROLE "rds_superuser_role"
#define REPLICATION "boreal_replication"
/* It exempts a query of Boreal's tools from Aurora's rules (engines/mysql/tool_comment.py). */
#define TOOL_COMMENT "/* Boreal */"
/* The privileges that MySQL 8.0 lacks. */
#define ADDED_PRIVILEGES                                                                           \
	"allow_nonexistent_definer flush_privileges optimize_local_table set_any_definer transaction_gtid_tag"
/* Replaces a disabled engine's name in a query. Its spelling tells it from a client's InnoDB. */
#define SUBSTITUTE_ENGINE "iNNODB"

/* The options aurora_*, which the agent sets (__init__.py). */
typedef struct Options
{
	char *version, *server_id, *status_file, *global_status_file, *login_socket, *agent_uid;
	char *replay_socket, *topology_socket, *fault_socket, *budget_file, *volume_nodes;
	char *refusals;
	char *mysql_version; /* as clients see it */
	bool reader, read_only, like_aurora, performance_schema;
	char *binlog_format, *gtid_mode, *enforce_gtid_consistency; /* as the user has set them */
	bool log_bin_trust_function_creators;
} Options;

/* The content of `budget_file`, which the agent maps too (server/resources.py). */
typedef struct Budget
{
	int millicores;		  /* the CPU limit; 0: none */
	int64_t throttled_ns; /* the time that sessions have slept, summed */
} Budget;

/* The virtual tables of both protocols, with some methods wrapped. It must be static. */
typedef struct ProtocolCopy
{
	Method text[VIRTUAL_TABLE_HEADER + PROTOCOL_METHODS];
	Method binary[VIRTUAL_TABLE_HEADER + PROTOCOL_METHODS];
} ProtocolCopy;

typedef struct Override
{
	Method original, wrapper;
} Override;

/* A row as InnoDB has it now. Its blobs last as long as the handler that has read it. */
typedef struct StoredRow
{
	char *row;
	Handler *clone;
	MemoryRoot memory; /* of the clone */
} StoredRow;

enum { FAULT_STATEMENT_BYTES = 1024, VIEW_LISTING_BYTES = 1024 };

extern Options options;
extern AuthenticationDescriptor agent_authentication, iam_authentication;
extern StatusVariable write_counters[];
extern Variable *removed_variables[];
extern SessionFlag read_replica_read_committed_variable, parallel_query_variable, pq_force_variable,
	use_key_prefetch_variable;

void *innodb_variable(const char *name);		 /* NULL if there is none */
bool is_command(int command, const char *names); /* of sql_statement_names, separated by spaces */
bool is_among(const char *command, const char *const *prefixes);
bool check_abi(void); /* false if the server differs from server.h; it logs in what */
size_t bytes_of_symbol(const void *start); /* of one that the server exports; else 0 */
bool make_writable(void *pointer); /* one in the server's constant data; false if it cannot */
size_t find_method(const Method *methods, Method); /* its slot; 0 if it has none */
bool replace_method(Method *methods, Method original, Method wrapper);		/* false if it cannot */
bool wrap_protocol_method(ProtocolCopy *, Method original, Method wrapper); /* likewise */
/* Returns what an object can point to, or NULL if it cannot. The overrides end with zeros. */
Method *copy_methods(const Method *methods, const Override *);
bool execute_with_protocol(const ProtocolCopy *, ShowExecution *, void *command, Session *);
bool init_like_aurora(void);
bool is_version_3(void); /* of Aurora MySQL, in either mode */
/*
 * Reports that a client does what a rule of boreal/engines/differences describes, to `object`
 * (which may be NULL). With like_aurora it raises the rule's error and returns true. Otherwise it
 * logs once.
 */
bool refuse_like_aurora(Session *, const char *rule, const char *object);
bool init_online_ddl(void);
bool init_snapshot_reads(void);
void choose_isolation_at_begin(Session *, const QueryEvent *);
void reword_read_only_errors(void);
bool refuse_innodb_temporary_table(Session *, const QueryEvent *);
bool init_hidden_replication(void);
void hide_replication(Session *, const CommandEvent *);
bool is_hidden_thread(Session *listed); /* from the calling thread's session */
bool init_hidden_threads(void);
void hide_threads(Handler *); /* of the Performance Schema, before it is opened */
bool init_purge(void);
bool hold_purge(Session *, const QueryEvent *); /* false if the statement must fail */
void release_purge(Session *);
/*
 * `snapshot_lsn` is that of the readers' oldest snapshot, or 0 without readers. `listing` gets each
 * view's LSN and transaction id as a JSON array of pairs, the oldest first.
 */
void keep_read_views(uint64_t durable_lsn, uint64_t snapshot_lsn, char listing[VIEW_LISTING_BYTES]);
bool init_replayed_definitions(void);
void note_definition(Session *, const QueryEvent *);
bool init_keyless_rows(void);
void note_row_statement(const QueryEvent *);
bool is_keyless(Handler *);
/* Call it just before the row is logged. It returns a handler's error. */
int separate_keyless_update(Handler *, const void *before, const void *after);
/* Reads the handler's current row again. Free `stored`, which begins as zeros, also after an error.
 */
int read_stored_row(Handler *, const void *row, StoredRow *stored);
void free_stored_row(StoredRow *);
bool is_stale(const Table *, const void *row, const StoredRow *); /* in any foreign key's column */
bool init_replay(void);
bool prepare_replay(Session *, const QueryEvent *); /* false if the statement must fail */
bool prepare_change(Session *, const TableEvent *); /* likewise */
bool log_savepoint(Session *, const char *text);	/* false if it cannot */
bool init_cascades(void);
void forget_cascades(void); /* of this thread's last statement */
int commit_in_order(void *binlog, Session *, bool is_whole_transaction); /* as binlog_commit */
void note_row_mark(const QueryEvent *);									 /* of an applier */
void watch_settings(Session *);
void end_statement(Session *);
void end_command(Session *);
void end_session(Session *);
void suspend_table_cache(Session *);
void suspend_table_cache_for_hint(Session *, Text query);
bool resume_table_cache(Session *); /* false if this session has not suspended it */
bool register_functions(void);
void unregister_functions(void);
void rewrite_query(Session *, const ParseEvent *);
void overwrite(const char *start, size_t length, const char *replacement);
void append(char **output, const char *text);
void append_range(char **output, const char *start, const char *end);
void submit(const ParseEvent *, char *text, char *end); /* `text` is from server_malloc */
bool init_version_3(void);
bool init_version_3_statements(void);
void skip_newer_comments(Session *, Lexer);
void rewrite_for_version(Session *, const ParseEvent *, Lexer);
bool rewrite_fault_query(Lexer, char statement[FAULT_STATEMENT_BYTES]); /* false if too long */
bool inject_fault(Lexer); /* true if it has raised an error */
Budget *map_budget(void); /* NULL if that fails */
void throttle(Session *);
bool is_import_applier(Session *);
bool is_client(Session *); /* or an import's applier; not the agent, a reader or its applier */
bool refuse_connection(Session *, const ConnectionEvent *);
bool init_session_report(void);
void stop_reports(void); /* of this thread's former session */
void note_session_state(Session *, const QueryEvent *);
void report_session_state(Session *, const CommandEvent *);
bool init_write_counters(void);
unsigned long long logged_position(Session *);
void count_refusal(Session *, const CommandEvent *);
void count_read(Session *, const TableEvent *);
bool init_commit_stage(void *plugin);
void end_commit_stage(void *plugin);
void init_disk_full(void);
bool refuse_on_full_disk(Session *, const QueryEvent *);
bool refuse_if_read_only(Session *, const QueryEvent *);
bool refuse_statement(Session *, const QueryEvent *);
bool is_account(Session *, const char *name);
bool init_binlog(void);
bool init_shown_variables(void);
bool is_binlog_enabled(void); /* whether this instance would have a binlog on Aurora */
bool sees_aurora(Session *);  /* and not the real binlog, grants and so on; NULL is allowed */
void note_tool_comment(Text query);
bool refuse_binlog_dump(Session *, const CommandEvent *);
bool show_no_rows(ShowExecution *, void *command, Session *); /* but its columns */
bool refuse_show_binlogs(Lexer);
bool refuse_trigger(Lexer);
bool refuse_function(Lexer);
void ignore_dump_settings(Session *, Lexer after_set);
bool init_session_binlog_format(void);
const char *chosen_binlog_format(void); /* by this thread's session; NULL if it has set none */
void forget_binlog_format(void);
bool init_hidden_performance_schema(void);
bool init_shown_grants(void);
Token find_added_privilege(Lexer after_verb); /* in a GRANT or REVOKE; TOKEN_END if there is none */
void replace_set_user_id(Lexer after_verb, const ParseEvent *);

#endif
