/* Declarations shared by the files of the extension. extension.c lists them. */
#pragma once

#include "postgres.h"

#include "catalog/pg_class.h"
#include "libpq/libpq-be.h"
#include "nodes/parsenodes.h"
#include "optimizer/planner.h"
#include "storage/lockdefs.h"
#include "utils/fmgrtab.h"
#include "utils/relcache.h"

#include "versions.h"

#define MASTER_USER "boreal"
#define RDS_IAM "rds_iam"
#define RDS_REPLICATION "rds_replication"
#define RDS_SUPERUSER "rds_superuser"
#define RESERVED_PREFIX "boreal_" /* of the names of Boreal's own roles */

/* The fixed OIDs of boreal/engines/postgres/predefined_roles.py. */
#define ROLE_RDSADMIN 12001
#define ROLE_RDS_PASSWORD 12002
#define ROLE_RDS_EXTENSION 12003
#define ROLE_RDS_AD 12004

#define UNPRIVILEGED_ROLE ROLE_PG_USE_RESERVED_CONNECTIONS /* it owns and may read nothing */
#define CUSTOM_NAMES "boreal.custom_names"
#define TRUSTED_PLUGINS "output_plugin_libraries" /* since PostgreSQL 16.15 */

typedef struct SavedUser
{
	Oid user;
	int context;
} SavedUser;

/* A snapshot of rds_replication and its direct and indirect members. */
typedef struct ReplicationMembers
{
	Oid group;
	List *roles;
	int grants;
} ReplicationMembers;

typedef struct WrappedBuiltin
{
	const FmgrBuiltin *entry;
	PGFunction original;
} WrappedBuiltin;

/* The user who issued the current utility command. Set by commands.c, for event triggers. */
extern Oid command_user;

/* The setting boreal.like_aurora: whether Aurora's refusals are errors, or only logged. */
extern bool like_aurora;

/* The setting rds.logically_replicate_unlogged_tables. */
extern bool replicates_unlogged;

/*
 * Reports that the session does what a rule of boreal/engines/differences describes, to `object`
 * (which may be NULL). With like_aurora that is the rule's error, and otherwise it is logged once.
 * Nothing happens if the rule lists other objects, or in a session of Boreal's own.
 */
extern void refuse_like_aurora(const char *rule, const char *object);

/* Whether such a rule is in force and covers the object, in either mode. */
extern bool aurora_refuses(const char *rule, const char *object);

/* The names that a rule lists; NIL if it is not in force. */
extern List *objects_of_rule(const char *rule);

/* Whether the process serves a connection of the agent. */
extern bool is_agent_session(void);

/* Whether the session is the agent's, or that of an import, a blue/green deployment or zero-ETL. */
extern bool is_session_of_boreal(void);

extern void init_like_aurora(void);
extern void init_aurora_checks(void);
extern void init_iam_auth(void);
extern void init_client_notice(void);
extern void init_aurora_access(void);
extern void init_session_report(void);
extern void init_rds_settings(void);
extern void init_aurora_parameters(void);
extern void init_allowed_extensions(void);
extern void init_tls_status(void);
extern void init_wait_events(void);
extern void init_database_latency(void);
extern void init_global_rpo(void);
extern void init_connection_limit(void);
extern void init_disk_full(void);
extern void init_reader_only(void);
extern void init_refusals(void);
extern void init_commit_wait(void);
extern void init_remote_apply(void);
extern void init_group_commit(void);
extern void init_index_prefetch(void);
extern void init_owner_rights(void);
extern void init_binary_upgrade(void);
extern void init_replication(void);
extern void init_subscriptions(void);
extern void init_cutover(void);
extern void init_apply_messages(void);
extern void init_hot_pages(void);
extern void init_buffer_release(void);
extern void init_redo_skip(void);
extern void init_commands(void);
extern void init_exported_log(void);
extern void init_integration(void);
extern void init_table_copy(void);
extern void init_bypass_rls(void);
extern void init_membership(void);
extern void init_role_grants(void);
extern void init_predefined_roles(void);
extern void init_password_commands(void);
extern void init_delegated_extensions(void);
extern void init_extension_owners(void);
extern void init_all_data(void);
extern void init_catalog_locks(void);
extern void init_collation_versions(void);
extern void init_other_extensions(void);
extern void init_cron_tables(void);
extern void init_repack(void);
extern void init_unlogged(void);
extern void init_unlogged_catalog(void);
extern void init_hidden_functions(void);
extern void init_unlogged_decoding(void);
extern void init_unlogged_publications(void);
extern void init_unlogged_identity(void);

/* Wraps the built-in functions of that C name. */
extern void wrap_builtin(const char *name, PGFunction wrapper);

/* The function that a wrapper was called for. */
extern const WrappedBuiltin *called_builtin(FunctionCallInfo fcinfo);

/* Whether users know the relation as unlogged, although its changes are logged (unlogged.c). */
extern bool is_unlogged(const FormData_pg_class *class);
extern bool is_unlogged_relation(Oid relation); /* false if it does not exist */

/* Sets or clears the mark of a relation, of its indexes and of its TOAST table. */
extern void mark_unlogged(Oid relation, bool unlogged);

/* Copies a relation that PostgreSQL does not log to a new, WAL-logged file. Returns its number. */
extern RelFileNumber copy_to_logged_file(Relation relation);

/* Whether the role has the privileges of rds_superuser. */
extern bool is_rds_superuser(Oid role);

/* ALTER ROLE with one option, as the superuser. */
extern void set_role_attribute(char *role, DefElem *attribute);

/* Whether it records a new collation version for an object of initdb, which no user owns. */
extern bool refreshes_system_collation(const Node *statement);

/* Switch to the bootstrap superuser, and back. */
extern SavedUser become_superuser(void);
extern void restore_user(SavedUser saved);

/* Calls a function as `role`, in a security-restricted operation. */
extern Datum call_function_as(Oid role, PGFunction function, FunctionCallInfo call);

/* Plans as `role`, in a security-restricted operation, and inlines only built-in functions. */
extern PlannedStmt *plan_as(Oid role, planner_hook_type planner, Query *query, const char *text,
							int options, ParamListInfo parameters);

/* The owner of a relation; InvalidOid if the relation does not exist. */
extern Oid relation_owner(Oid relation);

/* After such a command, grant or revoke REPLICATION according to the changes since `before`. */
extern bool changes_membership(NodeTag kind);
extern ReplicationMembers list_replication_members(void);
extern void sync_replication_attribute(ReplicationMembers before);

/* Executes SET boreal.hot_pages or boreal.cold_pages; false for any other SET. */
extern bool read_hot_pages(VariableSetStmt *set);

/* Executes a SET of buffer_release.c; false for any other SET. */
extern bool run_buffer_command(VariableSetStmt *set);

/* Call before DROP DATABASE. */
extern void terminate_prewarm_sessions(const char *name);

/* The role of zero-ETL integrations; InvalidOid if there is none. */
extern Oid integration_role(void);

/* Raises an error unless the session is a zero-ETL integration's. */
extern void require_integration_role(void);

/* Call before any command. Ends the integrations' sessions if they would make it fail. */
extern void make_way_for_database_command(const Node *statement);

/* After such a command, tell the integrations that they must copy its table again. */
extern bool sets_logged(const Node *statement);
extern void announce_set_logged(const AlterTableStmt *alter);

/* Returns once rds.global_db_rpo lets this session commit. */
extern void wait_for_rpo(void);

/* Call before a commit record is written. It lasts until the current transaction ends. */
extern void announce_remote_apply(void);

/* Whether the client uses TLS: PostgreSQL's own, or the shim's. */
extern bool uses_tls(const Port *port);

/* Whether this is an apply worker of an import or of a blue/green deployment. */
extern bool applies_for_cutover(void);

/* The owner of the table that such a worker is changing; InvalidOid in any other process. */
extern Oid applied_table_owner(void);

/* logicalrep_rel_open, during which the table counts for applied_table_owner. */
extern struct LogicalRepRelMapEntry *open_applied_table(Oid remote_id, LOCKMODE mode);

/* Applies the body of a TRUNCATE message if it lacks tables, and returns whether it did. */
extern bool apply_incomplete_truncate(StringInfo message);

/* Whether the session's user is the role of a blue/green comparison. */
extern bool is_comparing(void);

/* Whether it is the lock by which a blue/green comparison holds back the writers of a table. */
extern bool is_comparison_lock(const Node *statement);

/* Only in a session of RDS Proxy. Call the second before each message that the proxy is sent. */
extern void report_to_proxy(const char *name, const char *value);
extern void track_parse_settings(char response);
extern bool report_custom_names(void); /* false if they are too many */
extern void replace_custom_names(const char *report);

/* With the prefix, a field without newlines then fits one event (aws_api/logs/splitting.py). */
#define MAX_LOG_FIELD_BYTES (250 * 1024)

/* csv_log.c */
extern void append_csv_row(StringInfo row, const char *time, long number, ErrorData *report);
