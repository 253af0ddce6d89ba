/*
 * The counters from which the lab learns what an application has done on a reader.
 *
 * boreal.client_refusals: how many statements of clients have failed because they may not write. An
 * application may hide those errors. They are counted as they are sent, because emit_log_hook
 * misses them under a high log_min_messages. On the same way, PostgreSQL's own refusal of logical
 * decoding gets a hint.
 *
 * boreal.client_reads: how many statements of clients have read a user's table on a standby.
 * PostgreSQL's statistics have that late, and never for a session that stays in one transaction.
 */
#include "extension.h"

#include <sys/mman.h>

#include "access/transam.h"
#include "access/xlog.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "port/atomics.h"
#include "utils/guc.h"
#include "utils/memutils.h"

static pg_atomic_uint64 *client_refusals, *client_reads;
static ExecutorCheckPerms_hook_type refusals_next_check;
static const PQcommMethods *refusals_next_methods;

/* Whether an ErrorResponse has that field. Each is a code and a string, and a zero ends them. */
static bool
has_field(const char *fields, char code, const char *value)
{
	for (; *fields; fields += strlen(fields) + 1)
		if (*fields == code)
			return strcmp(fields + 1, value) == 0;
	return false;
}

/*
 * A standby refuses READ WRITE and SERIALIZABLE already at BEGIN, as unsupported values of
 * variables. Those errors are known by their functions, since their texts may be translated.
 */
static bool
is_refusal(const char *fields)
{
	return has_field(fields, PG_DIAG_SQLSTATE, "25006") ||
		   (has_field(fields, PG_DIAG_SQLSTATE, "0A000") && RecoveryInProgress() &&
			(has_field(fields, PG_DIAG_SOURCE_FUNCTION, "call_bool_check_hook") ||
			 has_field(fields, PG_DIAG_SOURCE_FUNCTION, "call_enum_check_hook")));
}

/* Users cannot set wal_level, which the message names. Replication commands have no other hook. */
static int
put_with_decoding_hint(const char *body, size_t length)
{
	static const char hint[] =
		"To allow it, set the parameter rds.logical_replication and restart.";
	const size_t hinted_length = length + sizeof hint + 1;
	char *hinted = palloc0(hinted_length); /* in ErrorContext, which is reset afterwards */

	memcpy(hinted, body, length);
	hinted[length - 1] = PG_DIAG_MESSAGE_HINT; /* in place of the zero that ends the fields */
	memcpy(hinted + length, hint, sizeof hint);
	return refusals_next_methods->putmessage('E', hinted, hinted_length);
}

/* The agent is a superuser. The variable tells that without a look at the catalog. */
static pg_noinline int
put_error(char type, const char *body, size_t length)
{
	if (is_refusal(body) && strcmp(GetConfigOption("is_superuser", false, false), "on") != 0)
		pg_atomic_fetch_add_u64(client_refusals, 1);
	if (wal_level < WAL_LEVEL_LOGICAL &&
		has_field(body, PG_DIAG_SOURCE_FUNCTION, "CheckLogicalDecodingRequirements"))
		return put_with_decoding_hint(body, length);
	return refusals_next_methods->putmessage(type, body, length);
}

static int
refusals_put_message(char type, const char *body, size_t length)
{
	return type == 'E' ? put_error(type, body, length)
					   : refusals_next_methods->putmessage(type, body, length);
}

static bool
has_users_table(List *permissions)
{
	ListCell *cell;

	foreach(cell, permissions)
		if (lfirst_node(RTEPermissionInfo, cell)->relid >= FirstNormalObjectId)
			return true;
	return false;
}

/* Unlike the executor's other hooks, this one also sees COPY. */
static bool
count_client_read(List *tables, List *permissions, bool reports)
{
	if (RecoveryInProgress() && !is_agent_session() && has_users_table(permissions))
		pg_atomic_fetch_add_u64(client_reads, 1);
	return !refusals_next_check || refusals_next_check(tables, permissions, reports);
}

static const char *
show_client_reads(void)
{
	return psprintf(UINT64_FORMAT, pg_atomic_read_u64(client_reads));
}

static const char *
show_client_refusals(void)
{
	return psprintf(UINT64_FORMAT, pg_atomic_read_u64(client_refusals));
}

/* Returns a counter in shared memory, which lasts as long as the postmaster. */
static pg_atomic_uint64 *
define_client_counter(const char *name, const char *description, GucShowHook show)
{
	char **unused = MemoryContextAllocZero(TopMemoryContext, sizeof *unused);
	pg_atomic_uint64 *counter =
		mmap(NULL, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);

	if (counter == MAP_FAILED)
		elog(FATAL, "could not map %s: %m", name);
	pg_atomic_init_u64(counter, 0);
	DefineCustomStringVariable(name, description, NULL, unused, "", PGC_INTERNAL, GUC_NO_SHOW_ALL,
							   NULL, NULL, show);
	return counter;
}

void
init_refusals(void)
{
	static PQcommMethods counting;

	client_refusals = define_client_counter(
		"boreal.client_refusals", "Counts the clients' refused writes.", show_client_refusals);
	client_reads = define_client_counter(
		"boreal.client_reads", "Counts the clients' reads on a standby.", show_client_reads);
	refusals_next_check = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = count_client_read;
	refusals_next_methods = PqCommMethods;
	counting = *refusals_next_methods;
	counting.putmessage = refusals_put_message;
	PqCommMethods = &counting;
}
