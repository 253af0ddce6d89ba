/* aurora_version(), the functions that return the agent's status files, and the agent's own. */
#include "agent.h"
#include "plugin.h"

#include <errno.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { VERSION_BYTES = 64, STATUS_BYTES = 64 * 1024, TOPOLOGY_TIMEOUT_S = 10 };

static bool
begin(Call *call, const Arguments *arguments, char *error, size_t result_bytes)
{
	if (arguments->count != 0)
	{
		snprintf(error, FUNCTION_ERROR_BYTES, "it takes no arguments");
		return true;
	}
	call->max_length = result_bytes;
	if (set_result_attribute(call, "charset", "utf8mb4") || !(call->buffer = malloc(result_bytes)))
	{
		snprintf(error, FUNCTION_ERROR_BYTES, "out of memory");
		return true;
	}
	return false;
}

static void
end(Call *call)
{
	free(call->buffer);
	call->buffer = NULL;
}

static bool
begin_version(Call *call, Arguments *arguments, char *error)
{
	return begin(call, arguments, error, VERSION_BYTES);
}

static char *
version(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
		unsigned char *is_null, unsigned char *failed)
{
	(void) arguments, (void) short_result, (void) is_null, (void) failed;
	snprintf(call->buffer, VERSION_BYTES, "%s", options.version);
	*length = strlen(call->buffer);
	return call->buffer;
}

static bool
begin_status(Call *call, Arguments *arguments, char *error)
{
	return begin(call, arguments, error, STATUS_BYTES);
}

/* No rows until the agent has written the file. It replaces the file atomically. */
static char *
read_status(const char *path, Call *call, unsigned long *length, unsigned char *failed)
{
	FILE *file = fopen(path, "re");

	if (!file)
	{
		*failed = errno != ENOENT;
		*length = strlen("[]");
		return strcpy(call->buffer, "[]");
	}
	*length = fread(call->buffer, 1, STATUS_BYTES, file);
	*failed = !feof(file);
	fclose(file);
	return call->buffer;
}

static char *
status(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
	   unsigned char *is_null, unsigned char *failed)
{
	(void) arguments, (void) short_result, (void) is_null;
	return read_status(options.status_file, call, length, failed);
}

/* As `status`, after any failover that is under way (replication/topology_gate.py). */
static char *
topology(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
		 unsigned char *is_null, unsigned char *failed)
{
	const Text nothing = {"", 0};
	char refusal[ANSWER_BYTES];

	/* The agent hangs up just before it ends the server. The driver must not get the old rows. */
	if (options.reader && options.topology_socket &&
		!ask_agent(options.topology_socket, TOPOLOGY_TIMEOUT_S, nothing, nothing, refusal))
		shutdown(session_socket(current_session()), SHUT_RDWR);
	return status(call, arguments, short_result, length, is_null, failed);
}

static char *
global_status(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
			  unsigned char *is_null, unsigned char *failed)
{
	(void) arguments, (void) short_result, (void) is_null;
	return read_status(options.global_status_file, call, length, failed);
}

/* The listing of read views is the longest result of the agent's functions. */
static bool
begin_reserved(Call *call, Arguments *arguments, char *error)
{
	if (!is_client(current_session()))
		return begin(call, arguments, error, VIEW_LISTING_BYTES);
	snprintf(error, FUNCTION_ERROR_BYTES, "it is reserved for Boreal");
	return true;
}

/* By itself, malloc returns only the free memory at the end of a heap to the kernel. */
static char *
release_memory(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
			   unsigned char *is_null, unsigned char *failed)
{
	(void) arguments, (void) short_result, (void) is_null, (void) failed;
	malloc_trim(0);
	*length = 0;
	return call->buffer;
}

/* Whether this server started on another minor version's system tables (writer_start.py). */
static char *
upgrade_pending(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
				unsigned char *is_null, unsigned char *failed)
{
	(void) arguments, (void) short_result, (void) is_null, (void) failed;
	*call->buffer = no_server_upgrade_required() ? '0' : '1';
	*length = 1;
	return call->buffer;
}

static bool
begin_keep_read_views(Call *call, Arguments *arguments, char *error)
{
	if (arguments->count != 2)
	{
		snprintf(error, FUNCTION_ERROR_BYTES, "it takes two LSNs");
		return true;
	}
	arguments->types[0] = arguments->types[1] = INT_RESULT;
	return begin_reserved(call, &(Arguments){0}, error);
}

/* It takes the LSNs of keep_read_views, and returns its listing. */
static char *
read_views(Call *call, Arguments *arguments, char *short_result, unsigned long *length,
		   unsigned char *is_null, unsigned char *failed)
{
	const uint64_t *durable_lsn = arguments->values[0], *snapshot_lsn = arguments->values[1];

	(void) short_result, (void) is_null;
	if ((*failed = !durable_lsn || !snapshot_lsn))
		return NULL;
	keep_read_views(*durable_lsn, *snapshot_lsn, call->buffer);
	*length = strlen(call->buffer);
	return call->buffer;
}

bool
register_functions(void)
{
	return !register_function("aurora_version", STRING_RESULT, version, begin_version, end) &&
		   !register_function("aurora_release_memory", STRING_RESULT, release_memory,
							  begin_reserved, end) &&
		   !register_function("aurora_keep_read_views", STRING_RESULT, read_views,
							  begin_keep_read_views, end) &&
		   !register_function("aurora_upgrade_pending", STRING_RESULT, upgrade_pending,
							  begin_reserved, end) &&
		   !register_function("aurora_replica_status_json", STRING_RESULT, status, begin_status,
							  end) &&
		   !register_function("aurora_topology_json", STRING_RESULT, topology, begin_status, end) &&
		   !register_function("aurora_global_db_status_json", STRING_RESULT, global_status,
							  begin_status, end);
}

void
unregister_functions(void)
{
	int was_present;

	unregister_function("aurora_version", &was_present);
	unregister_function("aurora_release_memory", &was_present);
	unregister_function("aurora_replica_status_json", &was_present);
	unregister_function("aurora_keep_read_views", &was_present);
	unregister_function("aurora_upgrade_pending", &was_present);
	unregister_function("aurora_topology_json", &was_present);
	unregister_function("aurora_global_db_status_json", &was_present);
}
