/*
 * Shows clients Aurora's values of the binlog's variables, performance_schema and the read-only
 * flags. A reader also shows the writer's durability, where it has its own for replication.
 *
 * @@name, SHOW VARIABLES and the Performance Schema all get a value from two virtual methods of
 * sys_var. Each variable here gets a copy of its class's virtual table, in which those are wrapped.
 * The server itself does not read its settings through them.
 */
#include "plugin.h"

#include <string.h>
#include <strings.h>

typedef struct ShownVariable
{
	const char *name;
	bool (*applies)(Session *);	 /* whether a session gets `value`; it may be passed NULL */
	const void *(*value)(void);	 /* as the variable's method would return it; NULL: the real one */
	const char *(*chosen)(void); /* the session's own value, if it can have one; NULL: none */
	Method *original, copy[VIRTUAL_TABLE_HEADER + VARIABLE_METHODS];
} ShownVariable;

static int global_slot, session_slot;

static const void *
log_bin(void)
{
	static const bool off = false;

	return is_binlog_enabled() ? NULL : &off;
}

static const void *
file_name(void)
{
	static const char *const none = NULL;

	return is_binlog_enabled() ? NULL : &none;
}

/* Aurora shows ROW while the binlog is off. */
static const void *
binlog_format(void)
{
	return strcasecmp(options.binlog_format, "OFF") == 0 ? NULL : options.binlog_format;
}

static const void *
trusts_creators(void)
{
	return &options.log_bin_trust_function_creators;
}

static const void *
gtid_mode(void)
{
	return options.gtid_mode;
}

static const void *
gtid_consistency(void)
{
	return options.enforce_gtid_consistency;
}

/* Only ON and ON_PERMISSIVE give a new transaction a GTID. */
static const void *
gtid_set(void)
{
	return is_binlog_enabled() && strncasecmp(options.gtid_mode, "ON", strlen("ON")) == 0 ? NULL
																						  : "";
}

static bool
is_client_of_reader(Session *session)
{
	return options.reader && session && is_client(session);
}

/* On Aurora's readers only innodb_read_only is on. Here super_read_only refuses the writes. */
static const void *
super_read_only(void)
{
	static const bool off = false;

	return &off;
}

static const void *
read_only(void)
{
	return &options.read_only;
}

static const void *
one(void)
{
	static const unsigned long value = 1; /* read as a long, an int or a bool */

	return &value;
}

static const void *
performance_schema(void)
{
	return &options.performance_schema;
}

static ShownVariable variables[] = {
	{.name = "performance_schema", .applies = sees_aurora, .value = performance_schema},
	{.name = "read_only", .applies = is_client_of_reader, .value = read_only},
	{.name = "super_read_only", .applies = is_client_of_reader, .value = super_read_only},
	{.name = "innodb_flush_log_at_trx_commit", .applies = is_client_of_reader, .value = one},
	{.name = "sync_binlog", .applies = is_client_of_reader, .value = one},
	{.name = "log_replica_updates", .applies = is_client_of_reader, .value = one},
	{.name = "log_bin", .applies = sees_aurora, .value = log_bin},
	{.name = "log_bin_basename", .applies = sees_aurora, .value = file_name},
	{.name = "log_bin_index", .applies = sees_aurora, .value = file_name},
	{.name = "log_bin_trust_function_creators", .applies = sees_aurora, .value = trusts_creators},
	{.name = "binlog_format",
	 .applies = sees_aurora,
	 .value = binlog_format,
	 .chosen = chosen_binlog_format},
	{.name = "gtid_mode", .applies = sees_aurora, .value = gtid_mode},
	{.name = "enforce_gtid_consistency", .applies = sees_aurora, .value = gtid_consistency},
	{.name = "gtid_executed", .applies = sees_aurora, .value = gtid_set},
	{.name = "gtid_purged", .applies = sees_aurora, .value = gtid_set},
};

static const ShownVariable *
shown_variable(void *variable)
{
	const char *copy = (char *) (*(Method **) variable - VIRTUAL_TABLE_HEADER);

	return (const ShownVariable *) (copy - offsetof(ShownVariable, copy));
}

static const void *
show_global(void *variable, Session *session, StringView key)
{
	const ShownVariable *shown = shown_variable(variable);
	const void *value = shown->applies(current_session()) ? shown->value() : NULL;
	GlobalValue *original = (GlobalValue *) shown->original[global_slot];

	return value ? value : original(variable, session, key);
}

static const void *
show_session(void *variable, Session *running, Session *target, StringView key)
{
	const ShownVariable *shown = shown_variable(variable);
	const void *value = shown->applies(current_session()) ? shown->value() : NULL;
	SessionValue *original = (SessionValue *) shown->original[session_slot];

	if (shown->chosen && shown->chosen() && target == current_session() && shown->applies(target))
		return shown->chosen();
	return value ? value : original(variable, running, target, key);
}

/* -1 if the table lacks the method. */
static int
slot_of(Method method, const Method *methods)
{
	for (int slot = 0; slot < VARIABLE_METHODS; slot++)
		if (methods[slot] == method)
			return slot;
	return -1;
}

bool
init_shown_variables(void)
{
	Method **plain = find_variable("log_bin", strlen("log_bin")); /* it overrides neither method */

	if (!plain)
		return false;
	global_slot = slot_of((Method) variable_global_value, *plain);
	session_slot = slot_of((Method) variable_session_value, *plain);
	for (size_t i = 0; i < sizeof variables / sizeof *variables; i++)
	{
		ShownVariable *shown = &variables[i];
		Method **variable = find_variable(shown->name, strlen(shown->name));
		Method *methods = shown->copy + VIRTUAL_TABLE_HEADER;

		if (!variable || global_slot < 0 || session_slot < 0)
			return false;
		shown->original = *variable;
		memcpy(shown->copy, shown->original - VIRTUAL_TABLE_HEADER, sizeof shown->copy);
		methods[global_slot] = (Method) show_global;
		methods[session_slot] = (Method) show_session;
		*variable = methods;
	}
	return true;
}
