/*
 * boreal.client_refusals: how many statements of clients have failed because they may not write.
 *
 * The lab reads it, to notice an application that hides those errors. They are counted as they are
 * sent, because emit_log_hook misses them under a high log_min_messages.
 *
 * On the same way, PostgreSQL's own refusal of logical decoding gets a hint.
 */
#include "extension.h"

#include <sys/mman.h>

#include "access/xlog.h"
#include "libpq/libpq.h"
#include "port/atomics.h"
#include "utils/guc.h"

static pg_atomic_uint64 *client_refusals; /* shared; it lasts as long as the postmaster */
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

static const char *
show_client_refusals(void)
{
	return psprintf(UINT64_FORMAT, pg_atomic_read_u64(client_refusals));
}

void
init_refusals(void)
{
	static PQcommMethods counting;
	static char *unused;

	client_refusals = mmap(NULL, sizeof *client_refusals, PROT_READ | PROT_WRITE,
						   MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (client_refusals == MAP_FAILED)
		elog(FATAL, "could not map the count of refusals: %m");
	pg_atomic_init_u64(client_refusals, 0);
	DefineCustomStringVariable("boreal.client_refusals", "Counts the clients' refused writes.",
							   NULL, &unused, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							   show_client_refusals);
	refusals_next_methods = PqCommMethods;
	counting = *refusals_next_methods;
	counting.putmessage = refusals_put_message;
	PqCommMethods = &counting;
}
